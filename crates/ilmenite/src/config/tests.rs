//! Tests how the settings are read and merged.

use super::*;

#[test]
fn explicit_settings_are_listed_with_their_source_and_secrets_redacted() {
    let command = ServerArgs::augment_args(Command::new("server"));
    let matches = command.get_matches_from(["server", "--port", "2"]);
    let file = "port = 1\nslots = 3\n[shipping]\nship-to = 's3://b/p?secret-access-key=hush'\n";
    let all = given(Some(&matches), &toml::from_str(file).unwrap());
    let of = |name: &str| {
        let one = all.iter().find(|one| one.name == name)?;
        Some((one.value.as_str(), one.source.as_str(), one.default.as_deref()))
    };
    assert_eq!(of("port"), Some(("2", "flag", Some("4000"))));
    assert_eq!(of("slots"), Some(("3", "file", Some("one per CPU core"))));
    assert_eq!(of("host"), None);
    let (place, ..) = of("ship-to").unwrap();
    assert!(
        place.starts_with("s3://b/p") && !place.contains("hush"),
        "{place}"
    );
}

#[test]
fn config_file_error_reports_the_line_without_leaking_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("ilmenite.toml");
    for line in [
        "ship-to = 's3://b/p?secret-access-key=hush'",
        "shipping = 's3://b/p?secret-access-key=hush'",
        "store = 's3://b/p?secret-access-key=hush",
    ] {
        std::fs::write(&path, format!("port = 1\n{line}")).unwrap();
        let error = read_file::<ServerArgs>(&path).err().unwrap();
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

#[test]
fn flags_win_over_the_file_and_unknown_settings_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c.toml");
    std::fs::write(
        &path,
        "port = 1\nstore = \"/d\"\nsync = \"off\"\nlog-format = \"json\"\n",
    )
    .unwrap();
    let args = ServerArgs {
        config: Some(path.clone()),
        port: Some(2),
        ..Default::default()
    };
    let merged = args.clone().with_file(None).unwrap();
    assert_eq!(
        (merged.port, merged.store(), merged.sync),
        (Some(2), "/d", Some(Switch::Off))
    );
    assert_eq!(merged.log_format(), LogFormat::Json);
    std::fs::write(&path, "prot = 1\n").unwrap();
    assert!(args.with_file(None).unwrap_err().contains("prot"));
    std::fs::write(
        &path,
        "listen = \"h:1\"\ntesting = true\n[security]\ncluster-ssl-ca = \"a\"\n",
    )
    .unwrap();
    let args = StoreArgs {
        config: Some(path),
        testing: Some(false),
        ..Default::default()
    };
    let merged = args.with_file().unwrap();
    assert_eq!(
        (merged.listen.as_deref(), merged.testing),
        (Some("h:1"), Some(false))
    );
    let files = merged.security.files().unwrap().unwrap();
    assert_eq!((files.ca, files.certificate), (Some("a".into()), None));
    let alone = ClusterTlsArgs {
        cluster_ssl_key: Some("k".into()),
        ..ClusterTlsArgs::default()
    };
    assert!(alone.files().unwrap_err().contains("must be specified together"));
}

/// Returns a packaged configuration file with its examples enabled.
fn uncommented(text: &str) -> String {
    let lines = text.lines().map(|line| match line.strip_prefix('#') {
        Some(example) if !example.starts_with(' ') => example,
        _ => line,
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The packaged file shows settings as commented lines, which must be valid once they are uncommented.
#[test]
fn packaged_configuration_is_valid_with_and_without_its_examples() {
    let text = include_str!("../../../../packaging/server.toml");
    let packaged: ServerArgs = toml::from_str(text).unwrap();
    assert!(packaged.default_collation.is_some() && packaged.host.is_none());
    let examples: ServerArgs = toml::from_str(&uncommented(text)).unwrap();
    assert_eq!(examples.memory_limit, Some(ByteSize(8 << 30)));
    assert!(examples.shipping.is_asked_for());
}

#[test]
fn tls_certificate_and_key_are_required_together_from_any_source() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c.toml");
    let server = ServerArgs {
        config: Some(path.clone()),
        ..Default::default()
    };
    let worker = WorkerArgs {
        config: Some(path.clone()),
        ..Default::default()
    };
    for name in ["tls-key", "tls-cert"] {
        std::fs::write(&path, format!("store = 'tikv://h:1'\n{name} = 'a.pem'")).unwrap();
        assert!(server.clone().with_file(None).unwrap_err().contains("together"));
        assert!(worker.clone().with_file().unwrap_err().contains("together"));
    }
    let with_key = ServerArgs {
        tls_key: Some("a.key".into()),
        ..server
    };
    let listen = with_key.with_file(None).unwrap().listen_config().unwrap();
    assert_eq!(listen.tls.certificate, Some(("a.pem".into(), "a.key".into())));
}

#[test]
fn worker_reads_the_packaged_configuration_and_flags_override_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("worker.toml");
    std::fs::write(
        &path,
        uncommented(include_str!("../../../../packaging/worker.toml")),
    )
    .unwrap();
    let flags = WorkerArgs {
        config: Some(path),
        slots: Some(3),
        ..Default::default()
    };
    let WorkerSettings { node, exit_when_idle } = flags.with_file().unwrap();
    assert_eq!((node.slots, node.status_port), (Some(3), Some(10081)));
    assert_eq!(exit_when_idle, Some(std::time::Duration::from_secs(300)));
    assert!(node.security.files().unwrap().is_some());
}
