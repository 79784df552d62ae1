//! Tests that `fluvial load` names the version that it loaded, and what the scan left out.

use fluvial_tests::federation::Up;
use fluvial_tests::mount::Mounted;

use super::{run, small_dataset};

// A load's message names the version that it has loaded.
#[test]
fn load_names_its_version_and_what_the_scan_left_out() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    std::os::unix::fs::symlink("/etc", source.join("link")).unwrap();
    run(api, &format!("dataset create odd --mount {} --option skip_unsupported=true --wait", source.display()), 0, "");
    let mounted = Mounted::new(api, "odd", up.folder().join("mounted"));
    let status = &api.get("dataset", "odd").unwrap()["status"];
    let [root, time] = ["root", "scannedTime"].map(|field| status[field].as_str().unwrap());
    run(api, "load odd --name load --wait", 0, &format!("loaded version {root:.12} of {time:.19}Z; 1 left out"));
    assert_eq!(api.get("dataload", "load").unwrap()["status"]["report"], status["report"]);
    mounted.end(api);
}
