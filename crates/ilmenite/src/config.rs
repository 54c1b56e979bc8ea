//! Settings of `ilmenite server` and `ilmenite store`: defaults, then the TOML file, then `ILMENITE_…` variables, then flags.

use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command};
use ilmenite_base::redact::redact_uri;
use ilmenite_session::NodeSetting;
use ilmenite_tls::PemFiles;
use serde::Deserialize;

use crate::logging::LogFormat;
use crate::shipping::Shipping;

/// The program itself and an empty store take about half of it.
const MEMORY_LIMIT_LEAST: u64 = 256 << 20;
/// Characters of a token: nothing slows down who guesses.
const TOKEN_LEAST: usize = 16;

// No comment of documentation: it would take the place of that of the command which has these settings.
// Named as TiDB's are, and in the file under [security] as there.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Security {
    /// PEM file of the authorities that sign the cluster's certificates: nodes use TLS to PD and TiKV, and a store serves
    /// nobody without a certificate of theirs. In the section `security` of the file, as the next two [default: none]
    #[arg(long, env = "ILMENITE_CLUSTER_SSL_CA", value_name = "FILE")]
    pub cluster_ssl_ca: Option<PathBuf>,

    /// PEM file of the certificate chain to show to the cluster; one that is replaced is used from the next connection on
    /// [default: none]
    #[arg(long, env = "ILMENITE_CLUSTER_SSL_CERT", value_name = "FILE")]
    pub cluster_ssl_cert: Option<PathBuf>,

    /// PEM file of that certificate's private key
    #[arg(long, env = "ILMENITE_CLUSTER_SSL_KEY", value_name = "FILE")]
    pub cluster_ssl_key: Option<PathBuf>,
}

impl Security {
    fn or(self, file: Security) -> Security {
        Security {
            cluster_ssl_ca: self.cluster_ssl_ca.or(file.cluster_ssl_ca),
            cluster_ssl_cert: self.cluster_ssl_cert.or(file.cluster_ssl_cert),
            cluster_ssl_key: self.cluster_ssl_key.or(file.cluster_ssl_key),
        }
    }

    /// `None`: no TLS.
    pub(crate) fn files(&self) -> Result<Option<PemFiles>, String> {
        let certificate = match (self.cluster_ssl_cert.clone(), self.cluster_ssl_key.clone()) {
            (Some(chain), Some(key)) => Some((chain, key)),
            (None, None) => None,
            _ => return Err("--cluster-ssl-cert and --cluster-ssl-key go together".into()),
        };
        let ca = self.cluster_ssl_ca.clone();
        Ok((certificate.is_some() || ca.is_some()).then_some(PemFiles { certificate, ca }))
    }
}

/// One SQL node. Every flag may also stand in the TOML file of --config (under its long name) or in an environment
/// variable; flags win over variables, variables over the file.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct ServerArgs {
    /// TOML file with any of these settings
    #[arg(long, env = "ILMENITE_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,

    /// Where the data is: a directory for the embedded store, made when missing, or tikv://PD1:2379[,PD2:2379…] for a
    /// TiKV cluster or an `ilmenite store` [default: ./ilmenite-data]
    #[arg(long, env = "ILMENITE_STORE", value_name = "URL")]
    pub store: Option<String>,

    /// Directory for what sorting and large queries put aside [default: the store's directory; with a tikv:// store,
    /// ilmenite-PORT in the system's temporary directory]
    #[arg(long, env = "ILMENITE_TEMP_DIR", value_name = "DIR")]
    pub temp_dir: Option<PathBuf>,

    /// Bytes that all statements and cursors together may have spilled there; the one that wants more ends with an error
    /// [default: as many as the disk can spare]
    #[arg(long, env = "ILMENITE_TMP_STORAGE_QUOTA", value_name = "BYTES")]
    pub tmp_storage_quota: Option<u64>,

    /// The one directory that `tidb_cloud_storage_uri = 'file://…'` may name, or one below it; made when missing [default:
    /// who has the privilege FILE may name any but the server's own]
    #[arg(long, env = "ILMENITE_SECURE_FILE_PRIV", value_name = "DIR")]
    pub secure_file_priv: Option<PathBuf>,

    /// Address to listen on [default: 127.0.0.1]
    #[arg(long, env = "ILMENITE_HOST")]
    pub host: Option<String>,

    /// Host by which other nodes and clients reach this one [default: as --host]
    #[arg(long, env = "ILMENITE_ADVERTISE_ADDRESS", value_name = "HOST")]
    pub advertise_address: Option<String>,

    /// Port of the MySQL protocol; 0 for any free one [default: 4000]
    #[arg(long, env = "ILMENITE_PORT")]
    pub port: Option<u16>,

    /// Port of the console, /status, /metrics and /api; 0 for any free one [default: 10080]
    #[arg(long, env = "ILMENITE_STATUS_PORT")]
    pub status_port: Option<u16>,

    /// File with a token, read at start: who shows it as `Authorization: Bearer …` reads /metrics and /status from other machines
    /// without an account [default: none]
    #[arg(long, env = "ILMENITE_METRICS_TOKEN_FILE", value_name = "FILE")]
    pub metrics_token_file: Option<PathBuf>,

    /// Service scope of this node: tasks of that scope run here [default: none]
    #[arg(long, env = "ILMENITE_SERVICE_SCOPE", value_name = "SCOPE")]
    pub service_scope: Option<String>,

    /// Resource group of the TiKV cluster whose share index builds of this node take [default: `default`]
    #[arg(long, env = "ILMENITE_BUILD_RESOURCE_GROUP", value_name = "NAME")]
    pub build_resource_group: Option<String>,

    /// `on`: a commit is on disk before it is acknowledged. `off`: the last moments before a power cut or a crash of
    /// the machine may be lost, though never half a transaction [default: on]
    #[arg(long, env = "ILMENITE_SYNC", value_enum)]
    pub sync: Option<Switch>,

    /// Bytes of memory this process may take: for caches, index builds, statements and what clients send and get. Near it, the
    /// statement that holds the most ends with error 8175 [default: 80 % of the machine's, or of its control group's]
    #[arg(long, env = "ILMENITE_MEMORY_LIMIT", value_name = "BYTES", value_parser = clap::value_parser!(u64).range(MEMORY_LIMIT_LEAST..))]
    pub memory_limit: Option<u64>,

    /// Bytes of the store's block cache, an eighth of it for rows that are read or written often [default: 256 MiB, or an
    /// eighth of --memory-limit where that is less]
    #[arg(long, env = "ILMENITE_CACHE_BYTES", value_name = "BYTES")]
    pub cache_bytes: Option<u64>,

    /// Bytes of the store's disk to be kept free: with less, nothing is added any more, only removed [default: 128 MiB]
    #[arg(long, env = "ILMENITE_RESERVE_BYTES", value_name = "BYTES")]
    pub reserve_bytes: Option<u64>,

    /// Subtasks this node runs at once [default: one a core]
    #[arg(long, env = "ILMENITE_SLOTS")]
    pub slots: Option<u32>,

    /// PEM file of the TLS certificate chain [default: self-signed, made at start]
    #[arg(long, env = "ILMENITE_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,

    /// PEM file of the TLS certificate's private key
    #[arg(long, env = "ILMENITE_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,

    /// PEM file of the authorities whose certificates clients may show, for accounts that REQUIRE one [default: none]
    #[arg(long, env = "ILMENITE_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,

    #[command(flatten)]
    pub security: Security,

    #[command(flatten)]
    pub shipping: Shipping,

    /// SQL statements to run at start as one who may do everything, before anyone can connect: the way back in when no
    /// administrator can log in
    #[arg(long, env = "ILMENITE_INIT_FILE", value_name = "FILE")]
    pub init_file: Option<PathBuf>,

    /// error, warn, info, debug, trace, or a filter such as info,ilmenite_ddl=debug [default: info]
    #[arg(long, env = "ILMENITE_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,

    /// Form of the log lines [default: text]
    #[arg(long, env = "ILMENITE_LOG_FORMAT", value_enum)]
    pub log_format: Option<LogFormat>,

    // Which of the above were given, and where.
    #[arg(skip)]
    #[serde(skip)]
    pub given: Vec<NodeSetting>,
}

/// The embedded store for several SQL nodes, behind PD's and TiKV's protocol on one port. One process: it is not
/// replicated. Every flag may also stand in the TOML file of --config (under its long name) or in an environment
/// variable; flags win over variables, variables over the file.
#[derive(Debug, Clone, Default, Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct StoreArgs {
    /// TOML file with any of these settings
    #[arg(long, env = "ILMENITE_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,

    /// Directory of the data, made when missing [default: ./ilmenite-data]
    #[arg(long, env = "ILMENITE_PATH", value_name = "DIR")]
    pub path: Option<PathBuf>,

    /// Address to listen on; port 0 for any free one [default: 127.0.0.1:2379]
    #[arg(long, env = "ILMENITE_LISTEN", value_name = "HOST:PORT")]
    pub listen: Option<String>,

    /// Address that clients are told to use [default: that of --listen]
    #[arg(long, env = "ILMENITE_ADVERTISE", value_name = "HOST:PORT")]
    pub advertise: Option<String>,

    /// `on`: a commit is on disk before it is acknowledged. `off`: the last moments before a power cut or a crash of
    /// the machine may be lost, though never half a transaction [default: on]
    #[arg(long, env = "ILMENITE_SYNC", value_enum)]
    pub sync: Option<Switch>,

    /// Bytes of the store's block cache, an eighth of it for rows that are read or written often [default: 256 MiB]
    #[arg(long, env = "ILMENITE_CACHE_BYTES", value_name = "BYTES")]
    pub cache_bytes: Option<u64>,

    /// Bytes of the store's disk to be kept free: with less, nothing is added any more, only removed [default: 128 MiB]
    #[arg(long, env = "ILMENITE_RESERVE_BYTES", value_name = "BYTES")]
    pub reserve_bytes: Option<u64>,

    /// Size at which regions are kept [default: 96 MiB]
    #[arg(long, env = "ILMENITE_REGION_BYTES", value_name = "BYTES")]
    pub region_bytes: Option<u64>,

    #[command(flatten)]
    pub security: Security,

    #[command(flatten)]
    pub shipping: Shipping,

    /// For tests: clients may ask for trouble
    #[arg(long, env = "ILMENITE_TESTING", num_args = 0..=1, default_missing_value = "true")]
    pub testing: Option<bool>,

    /// For tests: appear as so many stores, all of this one address, 1 to 3 [default: 1]
    #[arg(long, env = "ILMENITE_PRETEND_STORES", value_name = "N", value_parser = clap::value_parser!(u64).range(1..=3))]
    pub pretend_stores: Option<u64>,

    /// error, warn, info, debug, trace, or a filter such as info,ilmenite_store=debug [default: info]
    #[arg(long, env = "ILMENITE_LOG_LEVEL", value_name = "LEVEL")]
    pub log_level: Option<String>,

    /// Form of the log lines [default: text]
    #[arg(long, env = "ILMENITE_LOG_FORMAT", value_enum)]
    pub log_format: Option<LogFormat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Switch {
    On,
    Off,
}

impl ServerArgs {
    /// Flags and variables (clap has merged these, and `matches` knows which was which) over the file's settings.
    pub(crate) fn with_file(self, matches: Option<&ArgMatches>) -> Result<ServerArgs, String> {
        let (file, written) = match &self.config {
            Some(path) => read_file::<ServerArgs>(path)?,
            None => Default::default(),
        };
        Ok(ServerArgs {
            given: given(matches, &written),
            config: self.config,
            store: self.store.or(file.store),
            temp_dir: self.temp_dir.or(file.temp_dir),
            tmp_storage_quota: self.tmp_storage_quota.or(file.tmp_storage_quota),
            secure_file_priv: self.secure_file_priv.or(file.secure_file_priv),
            host: self.host.or(file.host),
            advertise_address: self.advertise_address.or(file.advertise_address),
            port: self.port.or(file.port),
            status_port: self.status_port.or(file.status_port),
            metrics_token_file: self.metrics_token_file.or(file.metrics_token_file),
            service_scope: self.service_scope.or(file.service_scope),
            build_resource_group: self.build_resource_group.or(file.build_resource_group),
            sync: self.sync.or(file.sync),
            memory_limit: self.memory_limit.or(file.memory_limit),
            cache_bytes: self.cache_bytes.or(file.cache_bytes),
            reserve_bytes: self.reserve_bytes.or(file.reserve_bytes),
            slots: self.slots.or(file.slots),
            tls_cert: self.tls_cert.or(file.tls_cert),
            tls_key: self.tls_key.or(file.tls_key),
            tls_ca: self.tls_ca.or(file.tls_ca),
            security: self.security.or(file.security),
            shipping: self.shipping.or(file.shipping),
            init_file: self.init_file.or(file.init_file),
            log_level: self.log_level.or(file.log_level),
            log_format: self.log_format.or(file.log_format),
        })
    }

    pub(crate) fn store(&self) -> &str {
        self.store.as_deref().unwrap_or("./ilmenite-data")
    }

    pub(crate) fn port(&self) -> u16 {
        self.port.unwrap_or(4000)
    }

    /// No error says what is in the file.
    pub(crate) fn metrics_token(&self) -> Result<Option<String>, String> {
        let Some(path) = &self.metrics_token_file else {
            return Ok(None);
        };
        let failed = |why: String| format!("--metrics-token-file {}: {why}", path.display());
        let text = std::fs::read_to_string(path).map_err(|e| failed(e.to_string()))?;
        let token = text.trim();
        if token.len() < TOKEN_LEAST || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            let why = format!("a token is one word of at least {TOKEN_LEAST} characters of ASCII");
            return Err(failed(why));
        }
        Ok(Some(token.to_owned()))
    }

    pub(crate) fn log_level(&self) -> &str {
        self.log_level.as_deref().unwrap_or("info")
    }

    pub(crate) fn log_format(&self) -> LogFormat {
        self.log_format.unwrap_or(LogFormat::Text)
    }
}

impl StoreArgs {
    /// Flags and variables (clap has merged these) over the file's settings.
    pub(crate) fn with_file(self) -> Result<StoreArgs, String> {
        let file = match &self.config {
            Some(path) => read_file::<StoreArgs>(path)?.0,
            None => StoreArgs::default(),
        };
        Ok(StoreArgs {
            config: self.config,
            path: self.path.or(file.path),
            listen: self.listen.or(file.listen),
            advertise: self.advertise.or(file.advertise),
            sync: self.sync.or(file.sync),
            cache_bytes: self.cache_bytes.or(file.cache_bytes),
            reserve_bytes: self.reserve_bytes.or(file.reserve_bytes),
            region_bytes: self.region_bytes.or(file.region_bytes),
            security: self.security.or(file.security),
            shipping: self.shipping.or(file.shipping),
            testing: self.testing.or(file.testing),
            pretend_stores: self.pretend_stores.or(file.pretend_stores),
            log_level: self.log_level.or(file.log_level),
            log_format: self.log_format.or(file.log_format),
        })
    }

    pub(crate) fn log_level(&self) -> &str {
        self.log_level.as_deref().unwrap_or("info")
    }

    pub(crate) fn log_format(&self) -> LogFormat {
        self.log_format.unwrap_or(LogFormat::Text)
    }
}

/// The settings, and the same as they are written.
fn read_file<T: serde::de::DeserializeOwned>(path: &Path) -> Result<(T, toml::Table), String> {
    let text = std::fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))?;
    let both = toml::from_str(&text).and_then(|settings| Ok((settings, toml::from_str(&text)?)));
    // The error's own text quotes the line, and a secret in it would go to the log.
    both.map_err(|e: toml::de::Error| {
        let before = e.span().and_then(|span| text.get(..span.start));
        let line = before.map(|before| format!(", line {}", before.matches('\n').count() + 1));
        let why = redact_uri(e.message());
        format!("{}{}: {why}", path.display(), line.unwrap_or_default())
    })
}

/// Each setting of a server that is not left to its default. Secrets stand only in URIs.
fn given(matches: Option<&ArgMatches>, file: &toml::Table) -> Vec<NodeSetting> {
    let at_start = |id: &str| {
        let value = matches?.get_raw(id)?.next()?.to_string_lossy().into_owned();
        Some(match matches?.value_source(id)? {
            ValueSource::EnvVariable => (value, "environment"),
            _ => (value, "flag"),
        })
    };
    let in_file = |name: &str| {
        let in_section = || file.values().find_map(|section| section.as_table()?.get(name));
        let value = file.get(name).or_else(in_section)?;
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Some((text, "file"))
    };
    let command = ServerArgs::augment_args(Command::new("server"));
    let settings = command.get_arguments().filter_map(|arg| {
        let name = arg.get_long()?;
        let (value, source) = at_start(arg.get_id().as_str()).or_else(|| in_file(name))?;
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        let default = help.rsplit_once("[default: ");
        Some(NodeSetting {
            name: name.to_owned(),
            value: redact_uri(&value),
            source: source.to_owned(),
            default: default.map(|(_, words)| words.trim_end_matches(']').to_owned()),
        })
    });
    settings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_given_is_known_with_its_source_and_without_secrets() {
        let command = ServerArgs::augment_args(Command::new("server"));
        let matches = command.get_matches_from(["server", "--port", "2"]);
        let file = "port = 1\nslots = 3\n[shipping]\nship-to = 's3://b/p?secret-access-key=hush'\n";
        let all = given(Some(&matches), &toml::from_str(file).unwrap());
        let of = |name: &str| {
            let one = all.iter().find(|one| one.name == name)?;
            Some((one.value.as_str(), one.source.as_str(), one.default.as_deref()))
        };
        assert_eq!(of("port"), Some(("2", "flag", Some("4000"))));
        assert_eq!(of("slots"), Some(("3", "file", Some("one a core"))));
        assert_eq!(of("host"), None);
        let (place, ..) = of("ship-to").unwrap();
        assert!(
            place.starts_with("s3://b/p") && !place.contains("hush"),
            "{place}"
        );
    }

    #[test]
    fn an_error_in_the_file_names_its_line_and_no_secret() {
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
    fn a_token_is_one_long_word_and_no_error_shows_it() {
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
        let alone = Security {
            cluster_ssl_key: Some("k".into()),
            ..Security::default()
        };
        assert!(alone.files().unwrap_err().contains("go together"));
    }
}
