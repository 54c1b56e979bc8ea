//! The SQL privileges, their names in GRANT statements, and the interface for checking them.

use ilmenite_catalog::RoutineKind;
use ilmenite_error::Result;

macro_rules! privileges {
    ($($variant:ident = $bit:literal $name:literal),* $(,)?) => {
        /// A privilege that can be granted with GRANT.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum Privilege {
            $($variant = $bit),*
        }

        impl Privilege {
            /// All privileges, in the order in which SHOW GRANTS prints them.
            pub const ALL: &'static [Privilege] = &[$(Privilege::$variant),*];

            pub fn as_str(self) -> &'static str {
                match self {
                    $(Privilege::$variant => $name),*
                }
            }
        }
    };
}

privileges! {
    Select = 0 "SELECT",
    Insert = 1 "INSERT",
    Update = 2 "UPDATE",
    Delete = 3 "DELETE",
    Create = 4 "CREATE",
    Drop = 5 "DROP",
    Reload = 6 "RELOAD",
    Shutdown = 7 "SHUTDOWN",
    Process = 8 "PROCESS",
    File = 9 "FILE",
    References = 10 "REFERENCES",
    Index = 11 "INDEX",
    Alter = 12 "ALTER",
    ShowDatabases = 13 "SHOW DATABASES",
    Super = 14 "SUPER",
    CreateTemporaryTables = 15 "CREATE TEMPORARY TABLES",
    LockTables = 16 "LOCK TABLES",
    Execute = 17 "EXECUTE",
    ReplicationSlave = 18 "REPLICATION SLAVE",
    ReplicationClient = 19 "REPLICATION CLIENT",
    CreateView = 20 "CREATE VIEW",
    ShowView = 21 "SHOW VIEW",
    CreateRoutine = 22 "CREATE ROUTINE",
    AlterRoutine = 23 "ALTER ROUTINE",
    CreateUser = 24 "CREATE USER",
    Event = 25 "EVENT",
    Trigger = 26 "TRIGGER",
    CreateTablespace = 27 "CREATE TABLESPACE",
    CreateRole = 28 "CREATE ROLE",
    DropRole = 29 "DROP ROLE",
    Config = 30 "CONFIG",
    GrantOption = 31 "GRANT OPTION",
    BackupAdmin = 32 "BACKUP_ADMIN",
    RestoreAdmin = 33 "RESTORE_ADMIN",
    SystemUser = 34 "SYSTEM_USER",
    SystemVariablesAdmin = 35 "SYSTEM_VARIABLES_ADMIN",
    RoleAdmin = 36 "ROLE_ADMIN",
    ConnectionAdmin = 37 "CONNECTION_ADMIN",
    PlacementAdmin = 38 "PLACEMENT_ADMIN",
    DashboardClient = 39 "DASHBOARD_CLIENT",
    RestrictedTablesAdmin = 40 "RESTRICTED_TABLES_ADMIN",
    RestrictedStatusAdmin = 41 "RESTRICTED_STATUS_ADMIN",
    RestrictedVariablesAdmin = 42 "RESTRICTED_VARIABLES_ADMIN",
    RestrictedUserAdmin = 43 "RESTRICTED_USER_ADMIN",
    RestrictedConnectionAdmin = 44 "RESTRICTED_CONNECTION_ADMIN",
    RestrictedReplicaWriterAdmin = 45 "RESTRICTED_REPLICA_WRITER_ADMIN",
    ResourceGroupAdmin = 46 "RESOURCE_GROUP_ADMIN",
    ResourceGroupUser = 47 "RESOURCE_GROUP_USER",
    ReplicationSlaveAdmin = 48 "REPLICATION_SLAVE_ADMIN",
    BinlogAdmin = 49 "BINLOG_ADMIN",
    ShowRoutine = 50 "SHOW_ROUTINE",
}

/// Whether a privilege is held on a whole table or only on some of its columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrivilegeExtent {
    Table,
    /// The privilege is held only on some columns, so each column must be checked individually.
    Columns,
}

impl Privilege {
    pub fn parse(name: &str) -> Option<Privilege> {
        Privilege::ALL
            .iter()
            .copied()
            .find(|p| p.as_str().eq_ignore_ascii_case(name))
    }

    /// Returns whether this is a dynamic privilege in MySQL's sense. SUPER implies all dynamic privileges,
    /// and each of them has its own grant option.
    pub fn is_dynamic(self) -> bool {
        self as u8 > Privilege::GrantOption as u8
    }

    /// Returns whether the privilege can be granted on individual columns.
    pub fn applies_to_column(self) -> bool {
        use Privilege::*;
        matches!(self, Select | Insert | Update | References)
    }

    /// Returns whether the privilege can be granted only globally.
    pub fn is_administrative(self) -> bool {
        use Privilege::*;
        self.is_dynamic()
            || matches!(
                self,
                Reload
                    | Shutdown
                    | Process
                    | File
                    | ShowDatabases
                    | Super
                    | ReplicationSlave
                    | ReplicationClient
                    | CreateUser
                    | CreateTablespace
                    | CreateRole
                    | DropRole
                    | Config
            )
    }

    /// Returns whether the privilege can be granted on a table.
    pub fn applies_to_table(self) -> bool {
        use Privilege::*;
        matches!(
            self,
            Select
                | Insert
                | Update
                | Delete
                | Create
                | Drop
                | References
                | Index
                | Alter
                | CreateView
                | ShowView
                | Trigger
                | GrantOption
        )
    }
}

/// The privileges of a user.
pub trait PrivilegeChecker {
    /// Checks that the user has the privilege on the table. An empty `table` checks the privilege on the
    /// whole database.
    fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()>;

    /// Returns whether the user has the privilege on the whole table or only on some of its columns. Fails if
    /// the user has neither.
    fn extent(&self, privilege: Privilege, database: &str, table: &str) -> Result<PrivilegeExtent>;

    /// Checks that the user has the privilege on the column, and returns error 1143 otherwise.
    fn check_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> Result<()>;

    /// Checks that the user has the privilege on the stored routine, and returns error 1370 otherwise.
    fn check_routine(
        &self,
        privilege: Privilege,
        database: &str,
        kind: RoutineKind,
        name: &str,
    ) -> Result<()>;

    /// Returns the user name and host to show in error messages.
    fn user(&self) -> (&str, &str);
}
