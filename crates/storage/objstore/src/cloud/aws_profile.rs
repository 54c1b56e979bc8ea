//! Reads a named profile from the shared credentials and configuration files of AWS.

use std::collections::BTreeMap;
use std::path::PathBuf;

use object_store::aws::AwsCredential;

use super::Environment;

/// The maximum length of a chain of `source_profile` settings. It also ends a cycle.
const MAX_CHAIN: usize = 5;

#[derive(Debug, Clone)]
pub(super) struct ProfileFiles {
    config: Option<PathBuf>,
    credentials: Option<PathBuf>,
}

/// An IAM role to assume.
#[derive(Clone)]
pub(super) struct Role {
    pub arn: String,
    pub external_id: Option<String>,
}

#[derive(Default)]
pub(super) struct Profile {
    /// The access keys. `None` means that the profile selects the credentials of the machine.
    pub keys: Option<AwsCredential>,
    /// The roles to assume, in order.
    pub roles: Vec<Role>,
    pub region: Option<String>,
    pub endpoint: Option<String>,
}

impl ProfileFiles {
    pub(super) fn new(environment: &Environment) -> ProfileFiles {
        let file = |variable: &str, name: &str| {
            let default = environment
                .get("HOME")
                .map(|home| PathBuf::from(home).join(".aws").join(name));
            environment.get(variable).map(PathBuf::from).or(default)
        };
        ProfileFiles {
            config: file("AWS_CONFIG_FILE", "config"),
            credentials: file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        }
    }

    /// Reads a profile. Fails if it has no usable credentials, because falling back to those of the machine
    /// would access the bucket under another identity.
    pub(super) fn read(&self, name: &str) -> Result<Profile, String> {
        let mut profile = Profile::default();
        let mut current = name.to_owned();
        for depth in 0..MAX_CHAIN {
            let mut settings = self.settings(&current)?;
            if depth == 0 {
                profile.region = settings.remove("region");
                profile.endpoint = settings.remove("endpoint_url");
            }
            let keys = settings
                .remove("aws_access_key_id")
                .zip(settings.remove("aws_secret_access_key"));
            profile.keys = keys.map(|(key_id, secret_key)| AwsCredential {
                key_id,
                secret_key,
                token: settings.remove("aws_session_token"),
            });
            // A source profile that has keys ends the chain, even if it also names a role.
            let arn = settings
                .remove("role_arn")
                .filter(|_| depth == 0 || profile.keys.is_none());
            let source = arn.as_ref().and_then(|_| settings.remove("source_profile"));
            if let Some(arn) = arn {
                let external_id = settings.remove("external_id");
                profile.roles.insert(0, Role { arn, external_id });
            }
            match source {
                Some(source) => current = source,
                None if profile.keys.is_some() || settings.contains_key("credential_source") => {
                    return Ok(profile);
                }
                None => {
                    return Err(format!(
                        "AWS profile '{current}' has no access keys; single sign-on, web identities and \
                         credential processes are not supported in a profile"
                    ));
                }
            }
        }
        Err(format!(
            "AWS profile '{name}' has a cycle or more than {MAX_CHAIN} source profiles"
        ))
    }

    /// Returns the settings of one profile. The credentials file wins over the configuration file.
    fn settings(&self, name: &str) -> Result<BTreeMap<String, String>, String> {
        let mut settings = BTreeMap::new();
        for path in [&self.config, &self.credentials].into_iter().flatten() {
            let text = match std::fs::read_to_string(path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                text => text.map_err(|error| format!("cannot read {}: {error}", path.display()))?,
            };
            settings.extend(section(&text, name));
        }
        match settings.is_empty() {
            true => Err(format!(
                "AWS profile '{name}' was not found in the server's shared credentials or configuration file"
            )),
            false => Ok(settings),
        }
    }
}

/// Returns the settings in the sections `[name]` and `[profile name]` of an INI file.
fn section(text: &str, name: &str) -> Vec<(String, String)> {
    let (mut settings, mut is_inside, mut is_nested) = (Vec::new(), false, false);
    for line in text.lines() {
        // A setting without a value starts a group of indented settings for one service.
        if is_nested && line.starts_with([' ', '\t']) {
            continue;
        }
        let line = line.trim();
        if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let header = header.trim();
            is_inside = header.strip_prefix("profile ").unwrap_or(header).trim() == name;
            is_nested = false;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| !line.starts_with(['#', ';'])) {
            is_nested = value.trim().is_empty();
            if is_inside && !is_nested {
                settings.push((key.trim().to_ascii_lowercase(), value.trim().to_owned()));
            }
        }
    }
    settings
}
