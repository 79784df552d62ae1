//! Tests that OpenTofu and Flux's apply library can manage objects on a hub.

use std::fs;
use std::process::Command;

use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::resource::{Scope, Writers};
use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::stdout_of;

use super::fixture::{broken, condition, healthy, piped, start};

#[test]
fn flux_applies_waits_undoes_edits_and_prunes() {
    let up = start();
    let api = &up.api;
    let all = healthy(&up);
    let flux = |manifests: &str| {
        let mut flux = Command::new(bed_bin("flux-apply"));
        flux.current_dir(up.folder()).env("KUBECONFIG", &api.kubeconfig).arg("-timeout=120s");
        stdout_of(piped(&mut flux, manifests.as_bytes()))
    };
    flux(&all).unwrap();
    assert_eq!(condition(&api.get("dataflow", "prepare").unwrap(), "Complete")["status"], "True");
    let again = flux(&all).unwrap();
    assert!(again.lines().all(|line| line.ends_with(" unchanged")), "{again}");

    let edit = r#"--patch={"spec":{"accessModes":["ReadWriteMany"]},"metadata":{"labels":{"by":"hand"}}}"#;
    api.kubectl(&["patch", "dataset/set", "--type=merge", edit]).unwrap();
    assert!(flux(&all).unwrap().contains("Dataset/default/set configured"));
    let dataset = api.get("dataset", "set").unwrap();
    assert!(dataset["spec"]["accessModes"].is_null() && dataset["metadata"]["labels"]["by"].is_null(), "{dataset}");

    for (kind, manifest, _) in broken(&up) {
        let error = flux(&format!("{all}---\n{manifest}")).unwrap_err();
        assert!(error.contains("failed early") && error.contains("bad status: 'Failed'"), "{kind}: {error}");
    }
    assert_eq!(api.get("dataset", "bad"), None, "it was pruned");

    // Flux dry-runs both objects before it writes either. No agent ever connects, so the wait must time out.
    let both = "apiVersion: fluvial.io/v1alpha1\nkind: Storage\nmetadata: {name: far, namespace: default}\n\
                spec: {cluster: edge, uri: 'file:///far'}\n---\n\
                apiVersion: fluvial.io/v1alpha1\nkind: Cluster\nmetadata: {name: edge}\n";
    let mut other = Command::new(bed_bin("flux-apply"));
    other.current_dir(up.folder()).env("KUBECONFIG", &api.kubeconfig).args(["-timeout=2s", "-inventory=other.yaml"]);
    let error = stdout_of(piped(&mut other, both.as_bytes())).unwrap_err();
    assert!(error.contains("timeout waiting for") && api.get("storage", "far").is_some(), "{error}");

    flux("").unwrap();
    assert_eq!(
        api.kubectl(&["get", "datasets,placements,storages", "--output=name"]).unwrap().trim(),
        "storage.fluvial.io/far"
    );
}

const CONFIGURATION: &str = r#"
provider "kubernetes" { config_path = "data/kubeconfig" }

resource "kubernetes_manifest" "all" {
  for_each = { for text in split("---\n", file("all.yaml")) : yamldecode(text).kind => text }
  manifest = yamldecode(each.value)
  dynamic "wait" {
    for_each = contains(["Link", "Secret"], each.key) ? [] : [1]
    content {
      condition {
        type   = "Ready"
        status = "True"
      }
    }
  }
  timeouts { create = "2m" }
}

resource "kubernetes_role_binding_v1" "readers" {
  metadata { name = "readers" }
  role_ref {
    api_group = "rbac.authorization.k8s.io"
    kind      = "ClusterRole"
    name      = "view"
  }
  subject {
    kind = "User"
    name = "ann"
  }
}
"#;

#[test]
fn opentofu_creates_waits_finds_no_drift_and_destroys() {
    let up = start();
    let api = &up.api;
    let folder = up.folder();
    let provider = fs::canonicalize(bed_bin("terraform-provider-kubernetes")).unwrap();
    let overrides = format!("dev_overrides {{ \"hashicorp/kubernetes\" = {:?} }}", provider.parent().unwrap());
    fs::write(folder.join("tofurc"), format!("provider_installation {{\n{overrides}\n}}")).unwrap();
    let tofu = |arguments: &[&str]| {
        let mut tofu = Command::new(bed_bin("tofu"));
        tofu.current_dir(folder).env("HOME", folder).env("TF_CLI_CONFIG_FILE", "tofurc");
        let output = tofu.args(arguments).args(["-no-color", "-input=false", "-parallelism=20"]).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{arguments:?}: {text}");
    };

    // Plan one resource of each kind, to check that OpenTofu can convert every kind's schema to one of its own types.
    let plans = KINDS.iter().map(|kind| &kind.info).filter(|info| info.writers == Writers::Users).map(|info| {
        let namespace = if info.scope == Scope::Namespaced { ", namespace = \"default\"" } else { "" };
        let version = info.api_version();
        let kind = info.kind;
        let manifest =
            format!("{{ apiVersion = \"{version}\", kind = \"{kind}\", metadata = {{ name = \"x\"{namespace} }} }}");
        format!("resource \"kubernetes_manifest\" \"{kind}\" {{\n  manifest = {manifest}\n}}\n")
    });
    fs::write(folder.join("kinds.tf"), plans.collect::<String>()).unwrap();
    fs::write(folder.join("main.tf"), CONFIGURATION).unwrap();
    fs::write(folder.join("all.yaml"), healthy(&up)).unwrap();
    tofu(&["plan"]);
    fs::remove_file(folder.join("kinds.tf")).unwrap();

    tofu(&["apply", "-auto-approve"]);
    assert_eq!(api.get("datamigrate", "copy").unwrap()["status"]["phase"], "Complete");
    assert_eq!(api.kubectl(&["auth", "can-i", "list", "datasets", "--as=ann"]).unwrap().trim(), "yes");
    tofu(&["plan", "-detailed-exitcode"]);
    fs::write(folder.join("all.yaml"), healthy(&up).replace("10Ti", "20Ti").replace("pinned: false", "pinned: true"))
        .unwrap();
    tofu(&["apply", "-auto-approve"]);
    assert_eq!(api.get("placement", "near").unwrap()["spec"]["pinned"], true);
    tofu(&["plan", "-detailed-exitcode"]);
    tofu(&["destroy", "-auto-approve"]);
    assert_eq!(api.kubectl(&["get", "datasets,placements,storages", "--output=name"]).unwrap(), "");
}
