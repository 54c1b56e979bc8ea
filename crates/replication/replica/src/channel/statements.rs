//! The effects of the replica's SQL statements on the channel. The caller checks privileges.

use std::sync::atomic::{AtomicBool, Ordering};

use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_parser::{FilterRule, ReplicaThreads as Threads, SourceOption, UntilClause};

use super::{Channel, check_stopped, forget_file_position, reposition, start, stop};
use crate::options::{SourceOptions, TlsMode};
use crate::password::Password;
use crate::position::Position;
use crate::state::{CatchUp, ChannelConfig, Progress, Until};

impl Channel {
    /// Runs CHANGE REPLICATION SOURCE TO. Options that are not named keep their values.
    pub async fn change_source(&self, changes: &[SourceOption]) -> Result<()> {
        self.update(None, &|config, progress| change_source(config, progress, changes))
            .await
    }

    /// Runs CHANGE REPLICATION FILTER. The spool holds the events of all tables, so it remains valid.
    pub async fn change_filter(&self, rules: &[FilterRule]) -> Result<()> {
        self.update(None, &|config, _| {
            if config.apply {
                return Err(Error::replica_must_stop());
            }
            let filter = &mut config.filter;
            for rule in rules.iter().cloned() {
                match rule {
                    FilterRule::DoDatabases(names) => filter.do_databases = names,
                    FilterRule::IgnoreDatabases(names) => filter.ignore_databases = names,
                    FilterRule::DoTables(names) => filter.do_tables = names,
                    FilterRule::IgnoreTables(names) => filter.ignore_tables = names,
                    FilterRule::WildDoTables(patterns) => filter.wild_do_tables = patterns,
                    FilterRule::WildIgnoreTables(patterns) => filter.wild_ignore_tables = patterns,
                }
            }
            Ok(())
        })
        .await
    }

    /// Runs START REPLICA. With `skips_next`, an applier that this starts skips its first transaction.
    pub async fn start_replica(
        &self,
        threads: Threads,
        until: Option<&UntilClause>,
        skips_next: bool,
    ) -> Result<()> {
        let until = until.map(until_condition).transpose()?;
        self.update(None, &|config, progress| {
            let starts_applier = threads != Threads::Receiver && !config.apply;
            start(config, threads)?;
            if starts_applier {
                config.until = until.clone().or(config.until.take());
                progress.skips_next |= skips_next;
            } else if until.is_some() && until != config.until {
                return Err(Error::bad_until_condition());
            }
            Ok(())
        })
        .await
    }

    /// Runs STOP REPLICA, which also ends an UNTIL clause.
    pub async fn stop_replica(&self, threads: Threads) -> Result<()> {
        self.update(None, &|config, _| {
            stop(config, threads);
            // The condition of a migration's catch-up must survive a stop by the user.
            if !config.apply && config.catch_up == CatchUp::default() {
                config.until = None;
            }
            Ok(())
        })
        .await
    }

    /// Runs RESET REPLICA, which makes the tables writable and forgets the file position. With `all`, it also
    /// forgets the source and the filter.
    pub async fn reset(&self, all: bool) -> Result<()> {
        self.update(None, &|config, progress| {
            check_stopped(config)?;
            let before = std::mem::take(config);
            if all {
                progress.detached.tables.clear();
            } else {
                (config.options, config.filter) = (before.options, before.filter);
            }
            forget_file_position(progress);
            Ok(())
        })
        .await?;
        crate::ddl::reset(&self.engine).await
    }

    /// Forgets the applied GTIDs and the prepared XA transactions, for RESET BINARY LOGS AND GTIDS.
    pub async fn reset_gtids(&self) -> Result<()> {
        self.update(None, &|config, progress| {
            if progress.applied.position.has_gtids() {
                check_stopped(config)?;
                let old = std::mem::take(progress).applied.position;
                let position = Position {
                    file: old.file,
                    offset: old.offset,
                    ..Position::default()
                };
                reposition(progress, position);
            }
            Ok(())
        })
        .await
    }

    /// Runs `SET GLOBAL gtid_purged`, which declares that the tables have the changes of these GTIDs. With a
    /// leading `+` they are added to the applied GTIDs, and otherwise they replace them.
    ///
    /// MySQL refuses to add a GTID twice, or to remove one. Several dumps of one server must remain loadable,
    /// so that error is returned as a warning instead, unless the replica has applied transactions.
    pub async fn set_gtid_purged(&self, text: &str) -> Result<Option<Error>> {
        let added = text.trim_start().strip_prefix('+');
        let given = Position::parse_gtids(added.unwrap_or(text))?;
        let conflict = Error::gtid_purged_refused(match added {
            Some(_) => "the added GTID set overlaps with the applied GTIDs",
            None => "the new value must be a superset of the applied GTIDs",
        });
        let has_conflict = AtomicBool::new(false);
        self.update(None, &|config, progress| {
            if config.apply {
                return Err(Error::replica_must_stop());
            }
            let position = &mut progress.applied.position;
            let conflicts = match added {
                Some(_) => given.gtids.subtract(&position.gtids) != given.gtids,
                None => !position.gtids.is_subset(&given.gtids),
            };
            if conflicts && config.protects_tables {
                return Err(conflict.clone());
            }
            has_conflict.store(conflicts, Ordering::Relaxed);
            if added.is_some() {
                position.gtids = position.gtids.union(&given.gtids);
                given
                    .mariadb
                    .iter()
                    .for_each(|gtid| position.mariadb.insert(gtid));
                progress.inherited = progress.inherited.union(&given.gtids);
            } else {
                (position.gtids, position.mariadb) = (given.gtids.clone(), given.mariadb.clone());
                progress.inherited = given.gtids.clone();
            }
            // The receiver must request the log again, after the new set.
            progress.spool = None;
            Ok(())
        })
        .await?;
        let mut warning = conflict;
        warning.message =
            "@@GLOBAL.GTID_PURGED conflicts with the GTIDs that were set before, so the loaded \
                           data may not match any one position of the source"
                .into();
        Ok(has_conflict.into_inner().then_some(warning))
    }
}

fn until_condition(clause: &UntilClause) -> Result<Until> {
    let target = match clause {
        UntilClause::BeforeGtids(text) | UntilClause::AfterGtids(text) => Position::parse_gtids(text)?,
        UntilClause::Position(file, offset) => Position {
            file: file.clone(),
            offset: *offset,
            ..Position::default()
        },
    };
    match clause {
        UntilClause::BeforeGtids(_) if !target.gtids.is_empty() => Ok(Until::BeforeGtids(target.gtids)),
        UntilClause::AfterGtids(_) if target.has_gtids() => Ok(Until::Reached(target)),
        UntilClause::Position(file, _) if !file.is_empty() => Ok(Until::Reached(target)),
        _ => Err(Error::bad_until_condition()),
    }
}

fn change_source(
    config: &mut ChannelConfig,
    progress: &mut Progress,
    changes: &[SourceOption],
) -> Result<()> {
    if config.receive {
        return Err(Error::receiver_must_stop());
    }
    let before = config.options.clone();
    let options = &mut config.options;
    let (mut file, mut offset, mut ssl, mut verifies_host) = (None, None, None, None);
    for change in changes.iter().cloned() {
        match change {
            SourceOption::Host(host) if host.is_empty() => return Err(Error::wrong_arguments("SOURCE_HOST")),
            SourceOption::Host(host) => options.host = host,
            SourceOption::Port(port) => options.port = port,
            SourceOption::User(user) => options.user = user,
            SourceOption::Password(password) => options.password = Password::new(password),
            SourceOption::LogFile(name) => file = Some(name),
            SourceOption::LogPosition(at) => offset = Some(at),
            SourceOption::AutoPosition(on) => options.auto_position = on,
            SourceOption::ConnectRetrySeconds(seconds) => options.connect_retry_seconds = seconds,
            SourceOption::RetryCount(count) => options.retry_count = count,
            SourceOption::HeartbeatMillis(millis) => options.heartbeat_millis = millis,
            SourceOption::Ssl(on) => ssl = Some(on),
            SourceOption::SslCa(path) => options.tls.ca = path,
            SourceOption::SslCert(path) => options.tls.cert = path,
            SourceOption::SslKey(path) => options.tls.key = path,
            SourceOption::VerifyServerCert(on) => verifies_host = Some(on),
            SourceOption::GetPublicKey(on) => options.get_public_key = on,
        }
    }
    set_tls_mode(options, ssl, verifies_host)?;
    let names_position = file.is_some() || offset.is_some();
    if names_position && options.auto_position {
        return Err(Error::position_with_auto_position());
    }
    // A file position means nothing on another server.
    let is_other_server = (&options.host, options.port) != (&before.host, before.port);
    if names_position || is_other_server {
        let mut position = progress.applied.position.clone();
        if file.is_some() || is_other_server {
            (position.file, position.offset) = (file.unwrap_or_default(), 0);
        }
        position.offset = offset.unwrap_or(position.offset);
        // A schema change in progress must still be recognized if its GTID comes from the new server.
        let stream_id = progress.stream_id.clone();
        reposition(progress, position);
        if options.auto_position {
            progress.stream_id = stream_id;
        }
    } else if options.auto_position != before.auto_position {
        progress.spool = None;
    }
    config.receiver_error = None;
    Ok(())
}

/// Derives the TLS mode from SOURCE_SSL and SOURCE_SSL_VERIFY_SERVER_CERT, where given, and from the CA. An
/// option that asks for verification is never ignored.
fn set_tls_mode(options: &mut SourceOptions, ssl: Option<bool>, verifies_host: Option<bool>) -> Result<()> {
    let tls = &mut options.tls;
    let invalid = |message: &str| Err(Error::other(ErrorClass::User, message));
    if ssl == Some(false) && verifies_host == Some(true) {
        return invalid("SOURCE_SSL_VERIFY_SERVER_CERT = 1 cannot be combined with SOURCE_SSL = 0");
    }
    let is_off = ssl.map_or(
        tls.mode == TlsMode::Disabled && verifies_host != Some(true),
        |on| !on,
    );
    tls.mode = if is_off {
        TlsMode::Disabled
    } else if verifies_host.unwrap_or(tls.mode == TlsMode::VerifyIdentity) {
        TlsMode::VerifyIdentity
    } else if !tls.ca.is_empty() {
        TlsMode::VerifyCa
    } else if ssl.is_some() || tls.mode != TlsMode::Preferred {
        TlsMode::Required
    } else {
        TlsMode::Preferred
    };
    if tls.mode == TlsMode::VerifyIdentity && tls.ca.is_empty() {
        return invalid("SOURCE_SSL_VERIFY_SERVER_CERT = 1 requires SOURCE_SSL_CA");
    }
    if tls.cert.is_empty() != tls.key.is_empty() {
        return invalid("SOURCE_SSL_CERT and SOURCE_SSL_KEY must be given together");
    }
    Ok(())
}
