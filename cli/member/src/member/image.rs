//! `fluvial member image`: packages this program as a container image, without a registry or an image builder.
//!
//! The image contains only the program, its shared libraries, this machine's trusted CA certificates and an SBOM:
//! no shell, no packages. The same program yields a byte-identical image. The output is an OCI
//! archive, which `docker load` also reads.
//!
//! The image thus needs no build step of its own, and its version cannot differ from the program's.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::manifest::IMAGE;

/// The program's path in the image.
const PROGRAM: &str = "fluvial";
/// The SBOM's path in the image.
const SBOM: &str = "fluvial.spdx.json";
/// The standard path of the CA bundle.
const AUTHORITIES: &str = "etc/ssl/certs/ca-certificates.crt";

/// Builds the SBOM from the bundled `(path, content)` files. The binary crate provides this function, because only it
/// knows which packages are linked.
pub type BuildSbom = fn(&[(String, Vec<u8>)]) -> Vec<u8>;

#[derive(Debug, Args)]
pub struct Options {
    /// The file to write, such as fluvial.tar: for `docker load`, `podman load`, `ctr --namespace k8s.io images import`, or to
    /// be pushed by `skopeo copy oci-archive:FILE docker://REGISTRY/…`.
    file: PathBuf,
    /// The image's name and tag.
    #[arg(long, default_value = IMAGE)]
    image: String,
}

impl Options {
    pub(super) fn write(&self, build_sbom: BuildSbom) -> Result<()> {
        let name = full_name(&self.image)?;
        let program = std::env::current_exe().context("finding this program")?;
        let layer = layer(&program, build_sbom)?;
        let file = File::create(&self.file).with_context(|| format!("making {}", self.file.display()))?;
        archive(&name, &layer, file).with_context(|| format!("writing {}", self.file.display()))?;
        fluvial_client::output::print(&format!("{name} is in {}", self.file.display()))
    }
}

/// Completes an image name as Docker does: the registry defaults to `docker.io`, and the tag to `latest`. Fails if the
/// name is invalid.
fn full_name(name: &str) -> Result<String> {
    let wrong = || format!("--image {name} is not a valid image name: write REGISTRY/NAME:VERSION");
    ensure!(!name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '@'), wrong());
    let (registry, path) = match name.split_once('/') {
        Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => (first, rest.to_owned()),
        Some(_) => ("docker.io", name.to_owned()),
        None => ("docker.io", format!("library/{name}")),
    };
    ensure!(!path.is_empty() && !path.starts_with(':') && !path.ends_with([':', '/']), wrong());
    let version = if path.contains(':') { "" } else { ":latest" };
    Ok(format!("{registry}/{path}{version}"))
}

/// Builds the image's only layer: a tar archive of the program, its shared libraries, this machine's CA certificates
/// and the SBOM.
fn layer(program: &Path, build_sbom: BuildSbom) -> Result<Vec<u8>> {
    let read = |file: &Path| std::fs::read(file).with_context(|| format!("reading {}", file.display()));
    let library_paths = libraries(program)?;
    let libraries = library_paths.iter().map(|file| Ok((path_in_image(file, &library_paths), read(Path::new(file))?)));
    let libraries: Vec<(String, Vec<u8>)> = libraries.collect::<Result<_>>()?;
    let native_certificates = rustls_native_certs::load_native_certs();
    if native_certificates.certs.is_empty() {
        bail!(
            "this machine has no trusted certificate authority, so no store could be reached: install \
             ca-certificates"
        );
    }
    let authorities: Vec<_> = native_certificates
        .certs
        .iter()
        .map(|certificate| pem::Pem::new("CERTIFICATE", certificate.as_ref()))
        .collect();

    let mut layer = tar::Builder::new(Vec::new());
    let mut add_file = |path: &str, mode: u32, content: &[u8]| {
        let added = layer.append_data(&mut header(content.len() as u64, mode), path, content);
        added.with_context(|| format!("packing {path}"))
    };
    add_file(PROGRAM, 0o755, &read(program)?)?;
    for (path, content) in &libraries {
        add_file(path, 0o755, content)?;
    }
    add_file(AUTHORITIES, 0o644, pem::encode_many(&authorities).as_bytes())?;
    add_file(SBOM, 0o644, &build_sbom(&libraries))?;
    layer.into_inner().context("packing the image")
}

/// The shared libraries of a program, as resolved by `ldd`.
fn libraries(program: &Path) -> Result<Vec<String>> {
    let output = match Command::new("ldd").env("LC_ALL", "C").arg(program).output() {
        Ok(output) => output,
        Err(error) if error.kind() == ErrorKind::NotFound => bail!("`ldd` is missing (it ships with the C library)"),
        Err(error) => return Err(error).context("running `ldd`"),
    };
    let text = String::from_utf8_lossy(&output.stdout);
    let failed = String::from_utf8_lossy(&output.stderr);
    // `ldd` reports a static binary as a failure.
    if failed.contains("not a dynamic executable") {
        return Ok(Vec::new());
    }
    ensure!(output.status.success() && !text.contains("not found"), "finding the program's libraries: {text}{failed}");
    Ok(text.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect())
}

/// Where one of `libraries` lies in the image. The loader keeps its path. The others go beside the C library, because
/// the image has no `ld.so.cache` that leads to other directories.
fn path_in_image(library: &str, libraries: &[String]) -> String {
    let name = library.rsplit('/').next().unwrap_or(library);
    let directory =
        libraries.iter().find_map(|file| file.strip_suffix("libc.so.6")).filter(|_| !name.starts_with("ld-"));
    directory
        .map_or_else(|| library.to_owned(), |directory| format!("{directory}{name}"))
        .trim_start_matches('/')
        .to_owned()
}

/// A reproducible tar header, without owner or timestamp.
fn header(size: u64, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(mode);
    header.set_mtime(0);
    header
}

/// Writes an OCI archive to `file`, with one image that is called `name` and consists of `layer`.
fn archive(name: &str, layer: &[u8], file: impl Write) -> Result<()> {
    let mut archive = tar::Builder::new(file);
    let mut add_file = |path: &str, content: &[u8]| {
        archive.append_data(&mut header(content.len() as u64, 0o644), path, content).map(drop)
    };
    // Returns a blob's path in the archive and its descriptor.
    let describe_blob = |kind: &str, content: &[u8]| {
        let digest = hex::encode(Sha256::digest(content));
        let descriptor = json!({
            "mediaType": format!("application/vnd.oci.image.{kind}"), "digest": format!("sha256:{digest}"),
            "size": content.len(),
        });
        (format!("blobs/sha256/{digest}"), descriptor)
    };

    // The index refers to the manifest by its digest, and the manifest to the configuration and the layer.
    let (layer_path, layer_descriptor) = describe_blob("layer.v1.tar", layer);
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let labels = json!({ "org.opencontainers.image.version": env!("CARGO_PKG_VERSION") });
    let config = json!({
        "architecture": architecture, "os": "linux",
        "config": { "Entrypoint": [format!("/{PROGRAM}")], "Labels": labels },
        "rootfs": { "type": "layers", "diff_ids": [layer_descriptor["digest"]] },
    });
    let config = config.to_string().into_bytes();
    let (config_path, config_descriptor) = describe_blob("config.v1+json", &config);
    let manifest = json!({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": config_descriptor, "layers": [layer_descriptor],
    });
    let manifest = manifest.to_string().into_bytes();
    let (manifest_path, mut manifest_descriptor) = describe_blob("manifest.v1+json", &manifest);
    let version = name.rsplit(':').next();
    manifest_descriptor["annotations"] =
        json!({ "io.containerd.image.name": name, "org.opencontainers.image.ref.name": version });
    let index = json!({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [manifest_descriptor],
    });
    // The legacy manifest, for Docker versions without OCI support.
    let docker_manifest = json!([{ "Config": config_path, "RepoTags": [name], "Layers": [layer_path] }]);
    let to_bytes = |value: Value| value.to_string().into_bytes();
    add_file("oci-layout", &to_bytes(json!({ "imageLayoutVersion": "1.0.0" })))?;
    add_file("index.json", &to_bytes(index))?;
    add_file("manifest.json", &to_bytes(docker_manifest))?;
    add_file(&manifest_path, &manifest)?;
    add_file(&config_path, &config)?;
    add_file(&layer_path, layer)?;
    archive.into_inner()?.flush()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_names_are_fully_qualified() {
        for (given, expected) in [
            ("fluvial:0.1.0", "docker.io/library/fluvial:0.1.0"),
            ("team/fluvial", "docker.io/team/fluvial:latest"),
            ("registry:5000/fluvial", "registry:5000/fluvial:latest"),
            ("localhost/fluvial:1", "localhost/fluvial:1"),
            ("registry.example/a/fluvial:1", "registry.example/a/fluvial:1"),
        ] {
            assert_eq!(full_name(given).unwrap(), expected);
        }
        for bad in ["", "a b", "fluvial:", "registry.example/", "fluvial@sha256:0"] {
            assert!(full_name(bad).unwrap_err().to_string().contains("REGISTRY/NAME:VERSION"), "{bad}");
        }
    }

    #[test]
    fn the_libraries_of_a_program_are_found() {
        let found = libraries(&std::env::current_exe().unwrap()).unwrap();
        assert!(found.iter().any(|library| library.contains("libc.so")), "{found:?}");
        assert!(libraries(Path::new("/nowhere")).is_err());
    }
}
