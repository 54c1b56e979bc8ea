//! Tests how the settings are read, merged and checked.

use super::*;

fn merged<T: Args>(file: &str, flags: &[&str]) -> Result<(T, Vec<NodeSetting>), String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ilmenite.toml");
    std::fs::write(&path, file).unwrap();
    let args = [&["ilmenite", "--config", path.to_str().unwrap()], flags].concat();
    merge(
        &T::augment_args(clap::Command::new("ilmenite"))
            .try_get_matches_from(args)
            .unwrap(),
    )
}

#[test]
fn flags_override_the_file_and_settings_are_listed_without_secrets() {
    let file = "port = 1\nslots = 0x1_0\nsync = false\nlog-bin = true\ntls-cert = 'a.pem'\n[shipping]\n\
        ship-to = 's3://b/p?endpoint=http://127.0.0.1:1&access-key=a&secret-access-key=hush'";
    let (args, all) =
        merged::<ServerArgs>(file, &["--port=2", "--log-bin=false", "--tls-key=a.key"]).unwrap();
    assert_eq!(
        (args.port, args.sync, args.log_bin),
        (Some(2), Some(Switch::Off), Some(false))
    );
    assert_eq!(args.validate(), Ok(()));
    let of = |name: &str| {
        let one = all.iter().find(|one| one.name == name)?;
        Some((one.value.as_str(), one.source.as_str(), one.default.as_deref()))
    };
    assert_eq!(of("port"), Some(("2", "flag", Some("4000"))));
    assert_eq!(of("slots"), Some(("16", "file", Some("one per CPU core"))));
    assert_eq!(of("host"), None);
    let (uri, ..) = of("ship-to").unwrap();
    assert!(uri.starts_with("s3://b/p") && !uri.contains("hush"), "{uri}");
}

#[test]
fn config_file_error_reports_the_line_without_leaking_secrets() {
    let uri = "s3://b/p?endpoint=http://127.0.0.1:1&access-key=a&secret-access-key=hush";
    for line in [
        "ship-to = 'URI'",
        "shipping = 'URI'",
        "store = 'URI",
        "sync = 'URI'",
        "slots = 'URI'",
        "'URI' = 1",
    ] {
        let error =
            merged::<ServerArgs>(&format!("port = 1\n{}", line.replace("URI", uri)), &[]).unwrap_err();
        assert!(error.contains("line 2") && !error.contains("hush"), "{error}");
    }
}

#[test]
fn metrics_token_is_validated_and_never_appears_in_errors() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("token");
    let args = ServerArgs {
        metrics_token_file: Some(path.clone()),
        ..Default::default()
    };
    assert!(args.metrics_token().is_err(), "there is no such file");
    for wrong in ["", "hush-hush\n", "hush-hush-hush-hush\nhush-hush"] {
        std::fs::write(&path, wrong).unwrap();
        let error = args.metrics_token().unwrap_err();
        assert!(
            error.contains("one word") && !error.contains("hush-hush"),
            "{error}"
        );
    }
    std::fs::write(&path, "hush-hush-hush-hush\n").unwrap();
    assert_eq!(args.metrics_token(), Ok(Some("hush-hush-hush-hush".to_owned())));
}

/// Returns a packaged configuration file with its examples enabled.
fn uncommented(text: &str) -> String {
    let lines = text.lines().map(|line| match line.strip_prefix('#') {
        Some(example) if !example.starts_with(' ') => example,
        _ => line,
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The packaged files show settings as commented lines, which must be valid once they are uncommented.
#[test]
fn packaged_configuration_is_valid_with_and_without_its_examples() {
    fn both<T: Args>(text: &str) -> [T; 2] {
        [text, &uncommented(text)].map(|text| merged(text, &[]).unwrap().0)
    }
    let [server, examples] = both::<ServerArgs>(include_str!("../../../../packaging/server.toml"));
    assert!(server.secure_file_priv.is_some() && server.host.is_none());
    assert_eq!(examples.memory_limit, Some(ByteSize(8 << 30)));
    assert!(examples.shipping.is_asked_for());
    let [_, examples] = both::<WorkerArgs>(include_str!("../../../../packaging/worker.toml"));
    assert_eq!(examples.exit_when_idle.unwrap().0.as_secs(), 300);
    assert!(examples.security.files().unwrap().is_some());
    let [store, examples] = both::<StoreArgs>(include_str!("../../../../packaging/store.toml"));
    assert!(store.listen.is_none() && store.path() != std::path::Path::new(server.store()));
    assert!(examples.advertise.is_some() && examples.shipping.is_asked_for());
}
