//! Checks the merged settings without opening the store or using the network. A failure here exits with code
//! 2, so that a service manager does not restart the process.

use std::net::Ipv6Addr;
use std::path::Path;

use ilmenite_base::redact::redact_text;

use super::{ClusterTlsArgs, ServerArgs, StoreArgs, Switch};

impl ServerArgs {
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.tls_cert.is_some() != self.tls_key.is_some() {
            return Err("--tls-cert and --tls-key must be specified together".into());
        }
        let listen = self.listen_config()?;
        if listen.port == listen.status_port && listen.port != 0 {
            return Err(format!(
                "--port and --status-port must differ, but both are {}",
                listen.port
            ));
        }
        for (flag, host) in [
            ("--host", &self.host),
            ("--advertise-address", &self.advertise_address),
        ] {
            if let Some(host) = host
                && !is_host(host)
            {
                return Err(format!(
                    "{flag} '{host}': expected a host name or an IP address, without a port"
                ));
            }
        }
        if let Some(socket) = &listen.socket
            && !socket.parent().is_some_and(Path::is_dir)
        {
            return Err(format!(
                "--socket {}: the directory does not exist",
                socket.display()
            ));
        }
        for (flag, dir) in [
            ("--temp-dir", &self.temp_dir),
            ("--secure-file-priv", &self.secure_file_priv),
        ] {
            dir.iter().try_for_each(|dir| check_directory(flag, dir))?;
        }
        if self.root_password.as_deref() == Some("") {
            return Err("--root-password must not be empty".into());
        }
        self.validate_store()?;
        self.shipping.validate()?;
        self.security.validate()
    }

    fn validate_store(&self) -> Result<(), String> {
        let url = self.store();
        let has_store_settings = self.sync.is_some()
            || self.cache_bytes.is_some()
            || self.reserve_bytes.is_some()
            || self.shipping.is_asked_for();
        match url.split_once("://") {
            Some(("tikv", _)) if has_store_settings => Err(format!(
                "--ship*, --standby, --sync, --cache-bytes and --reserve-bytes configure the store process \
                 and cannot be set on a node that connects to {url}"
            )),
            Some(("tikv", _)) if self.auto_finalize == Some(Switch::On) => Err(format!(
                "--auto-finalize=on needs an embedded store; on {url}, run ADMIN FINALIZE UPGRADE"
            )),
            Some(("tikv", _)) => ilmenite_tikv::parse_url(url)
                .map(drop)
                .map_err(|e| redact_text(&e.to_string())),
            Some((scheme, _)) => Err(format!(
                "--store: unsupported scheme '{scheme}'; specify a directory or tikv://HOST:PORT"
            )),
            None if url.trim().is_empty() || url.starts_with("tikv:") => Err(format!(
                "--store '{url}': specify a directory or tikv://HOST:PORT"
            )),
            None if self.security.files()?.is_some() => Err(format!(
                "--cluster-ssl-ca, -cert and -key are for connections to a tikv:// store; {url} is a directory"
            )),
            None => check_directory("--store", Path::new(url)),
        }
    }
}

impl StoreArgs {
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.pretend_stores > Some(1) && self.testing != Some(true) {
            return Err("--pretend-stores is for tests: it needs --testing".into());
        }
        let is_address = |(host, port): (&str, &str)| is_host(host) && port.parse::<u16>().is_ok();
        for (flag, address) in [("--listen", &self.listen), ("--advertise", &self.advertise)] {
            if let Some(address) = address
                && !address.rsplit_once(':').is_some_and(is_address)
            {
                return Err(format!("{flag} '{address}': expected HOST:PORT"));
            }
        }
        let listen = self.listen();
        if self.advertise.is_none() && (listen.starts_with("0.0.0.0:") || listen.starts_with("[::]:")) {
            return Err(format!(
                "clients cannot connect to the wildcard address in --listen {listen}; specify a reachable \
                 address with --advertise"
            ));
        }
        if self.allow_insecure != Some(true) {
            crate::exposure::check_store(listen, self.security.files()?.as_ref())?;
        }
        check_directory("--path", &self.path())?;
        self.shipping.validate()?;
        self.security.validate()
    }
}

impl ClusterTlsArgs {
    fn validate(&self) -> Result<(), String> {
        let Some(files) = self.files()? else { return Ok(()) };
        let loaded = files.identity().and_then(|_| files.authorities());
        loaded.map(drop).map_err(|e| format!("cannot set up TLS: {e}"))
    }
}

fn is_host(text: &str) -> bool {
    let is_name = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || ".-_".contains(c));
    let without_zone = text
        .trim_matches(['[', ']'])
        .split('%')
        .next()
        .unwrap_or_default();
    is_name || without_zone.parse::<Ipv6Addr>().is_ok()
}

/// Fails if a file prevents `path` from being a directory.
fn check_directory(flag: &str, path: &Path) -> Result<(), String> {
    match path.ancestors().find(|path| path.exists()) {
        Some(file) if !file.is_dir() => Err(format!(
            "{flag} {}: {} is not a directory",
            path.display(),
            file.display()
        )),
        _ => Ok(()),
    }
}
