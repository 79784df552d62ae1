//! The validation of a dataset's sources.

use super::*;

#[test]
fn scheme_aliases_are_validated_and_foreign_schemes_are_accepted() {
    for (point, good) in [
        ("local:///data", true),
        ("local://data", false),
        ("minio://bucket/a", true),
        ("minio://Bucket/a", false),
        ("s3://bucket/../a", false),
        ("juicefs:///", true),
        ("ceph://10.0.0.1:6789", true),
        ("sftp://ann:pw@host:data/../a?b", true),
        ("cos://Bucket.cos.ap-beijing.myqcloud.com//a", true),
        ("abfs:///a", true),
        ("hf://a/b:v1", true),
        ("obs:/export", true),
        ("sftp:2222", true),
        ("10.0.0.1/export/a", true),
        ("nfs-server/export", true),
        ("data/set", false),
        ("./data", false),
        ("ann:pw@10.0.0.1/export", false),
        ("://data", false),
    ] {
        let mut errors = FieldErrors::default();
        let mount = Mount { mount_point: point.into(), ..Mount::default() };
        validate_mount(&mount, &Path::root("spec"), &mut errors);
        assert_eq!(errors.is_empty(), good, "{point}: {errors:?}");
    }
}

#[test]
fn plain_private_key_is_refused_unless_an_engine_may_depend_on_it() {
    let is_valid = |point: &str, value: &str, is_stored: bool| {
        let mut dataset = Dataset::new("default", "set", DatasetSpec::default());
        let mut errors = FieldErrors::default();
        let options = [("private_key".to_owned(), value.to_owned())].into();
        dataset.spec.mounts = vec![Mount { mount_point: point.into(), options, ..Mount::default() }];
        dataset.validate(is_stored.then_some(&dataset), &mut errors);
        errors.is_empty()
    };
    assert!(!is_valid("sftp://ann@host/a", "-----BEGIN", false));
    assert!(is_valid("sftp://ann@host/a", "-----BEGIN", true));
    assert!(is_valid("sftp://ann@host/a", "/etc/keys/id", false));
    assert!(is_valid("sshfs://ann@host/a", "-----BEGIN", false));
}

#[test]
fn refused_presigned_url_is_quoted_without_its_signature() {
    let mount = Mount { mount_point: "https://host/f.bin?sig=hunter2".into(), ..Mount::default() };
    let mut errors = FieldErrors::default();
    validate_mount(&mount, &Path::root("spec"), &mut errors);
    let shown = format!("{errors:?}");
    assert!(shown.contains("https://host/f.bin?…") && !shown.contains("hunter2"), "{shown}");
}
