//! Compiles the protocol files with a pure-Rust compiler, so that no installed `protoc` is needed.

#[path = "build/wrappers.rs"]
mod wrappers;

use std::error::Error;
use std::path::{Path, PathBuf};

/// Third-party protocols: CSI and kubelet plugin registration.
const OF_KUBELETS: [&str; 2] = ["csi/v1/csi.proto", "kubelet/v1/registration.proto"];

/// Generates the messages and services, the list of all method paths, and the calls of the wrapper macros.
fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new("proto");
    println!("cargo:rerun-if-changed=proto");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(root.join("fluvial/v1"))?.map(|entry| entry.map(|e| e.path())).collect::<Result<_, _>>()?;
    files.retain(|path| path.extension().is_some_and(|ext| ext == "proto"));
    files.sort();
    files.extend(OF_KUBELETS.map(|file| root.join(file)));
    let descriptors = protox::compile(&files, [root])?;
    // List the paths of Fluvial's own methods. Each needs an access rule, or else the build fails.
    let fluvial_files = descriptors.file.iter().filter(|file| file.package().starts_with("fluvial."));
    let methods = fluvial_files.flat_map(|file| {
        let method_paths = |service: &'_ prost_types::ServiceDescriptorProto| {
            let path = format!("/{}.{}", file.package(), service.name());
            service.method.iter().map(|method| format!("{path}/{}", method.name())).collect::<Vec<_>>()
        };
        file.service.iter().flat_map(method_paths).collect::<Vec<_>>()
    });
    let methods: Vec<String> = methods.collect();
    let out_dir = std::env::var("OUT_DIR")?;
    std::fs::write(Path::new(&out_dir).join("methods.rs"), format!("&{methods:?}"))?;
    std::fs::write(Path::new(&out_dir).join("services.rs"), wrappers::services(&descriptors))?;
    std::fs::write(Path::new(&out_dir).join("clients.rs"), wrappers::clients(&descriptors))?;
    tonic_prost_build::configure().codec_path("crate::codec::SmallBuffers").bytes(".").compile_fds(descriptors)?;
    Ok(())
}
