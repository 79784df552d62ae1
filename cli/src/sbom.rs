//! The SBOM included in the image: an SPDX 2.3 document for image scanners.
//!
//! It lists the packages linked into the program, and each bundled system library with its digest.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The name, version and licence of each linked package, one package on each line. The build script generates the file.
const PACKAGES: &str = include_str!(concat!(env!("OUT_DIR"), "/packages"));
const DOCUMENT: &str = "SPDXRef-DOCUMENT";
const NO_ASSERTION: &str = "NOASSERTION";

/// Builds the SBOM for the program and these `(path, content)` files. The output is deterministic.
pub(crate) fn build_sbom(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let package = |id: usize, name: &str| {
        json!({
            "SPDXID": format!("SPDXRef-{id}"), "name": name, "downloadLocation": NO_ASSERTION, "filesAnalyzed": false,
            "licenseConcluded": NO_ASSERTION, "licenseDeclared": NO_ASSERTION, "copyrightText": NO_ASSERTION,
        })
    };
    // List the Rust packages that are linked into the program.
    let rust_packages = PACKAGES.lines().enumerate().filter_map(|(id, line)| {
        let [name, version, licence] = line.split('\t').collect::<Vec<_>>().try_into().ok()?;
        let mut rust_package = package(id, name);
        rust_package["versionInfo"] = json!(version);
        if !licence.is_empty() {
            // Older packages write "/" for OR, which is not a valid SPDX expression.
            rust_package["licenseDeclared"] = json!(licence.replace('/', " OR "));
        }
        rust_package["externalRefs"] = json!([{
            "referenceCategory": "PACKAGE-MANAGER", "referenceType": "purl",
            "referenceLocator": format!("pkg:cargo/{name}@{version}"),
        }]);
        Some(rust_package)
    });
    let mut packages: Vec<Value> = rust_packages.collect();

    // Add the bundled system libraries, each with its digest.
    for (path, content) in files {
        let mut library = package(packages.len(), path);
        let digest = hex::encode(Sha256::digest(content));
        library["packageFileName"] = json!(path);
        library["checksums"] = json!([{ "algorithm": "SHA256", "checksumValue": digest }]);
        packages.push(library);
    }

    // The namespace comes from a digest, and the time is fixed, so that the document is reproducible.
    let relationship_to = |package: &Value| {
        let id = &package["SPDXID"];
        json!({ "spdxElementId": DOCUMENT, "relationshipType": "DESCRIBES", "relatedSpdxElement": id })
    };
    let relationships: Vec<Value> = packages.iter().map(relationship_to).collect();
    let digest = hex::encode(Sha256::digest(json!(packages).to_string()));
    let bill = json!({
        "spdxVersion": "SPDX-2.3", "dataLicense": "CC0-1.0", "SPDXID": DOCUMENT, "name": "fluvial",
        "documentNamespace": format!("https://fluvial.io/spdx/{digest}"),
        "creationInfo": {
            "created": "1970-01-01T00:00:00Z", "creators": [concat!("Tool: fluvial-", env!("CARGO_PKG_VERSION"))],
        },
        "packages": packages, "relationships": relationships,
    });
    bill.to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sbom_lists_linked_packages_but_no_build_or_test_dependencies() {
        let library = ("lib/libc.so.6".to_owned(), b"content".to_vec());
        let bill: Value = serde_json::from_slice(&build_sbom(&[library])).unwrap();
        let names: Vec<_> = bill["packages"].as_array().unwrap().iter().map(|p| p["name"].as_str().unwrap()).collect();
        for linked in ["fluvial", "fluvial-raft", "tokio", "kube", "lib/libc.so.6"] {
            assert!(names.contains(&linked), "{linked}");
        }
        for other in ["cargo_metadata", "fluvial-tests", "proptest", "serde_derive", "syn"] {
            assert!(!names.contains(&other), "{other}");
        }
        assert_eq!(bill["relationships"].as_array().unwrap().len(), names.len());
        let last = bill["packages"].as_array().unwrap().last().unwrap();
        assert_eq!(last["checksums"][0]["checksumValue"], hex::encode(Sha256::digest("content")));
    }
}
