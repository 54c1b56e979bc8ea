//! Defines tables that have MySQL's columns but are always empty. They exist because some clients query them
//! and would fail on an error.

use crate::define::{VirtualRowSource, VirtualTableDefinition};

macro_rules! empty {
    ($($schema:literal $name:literal $columns:literal;)*) => {
        pub(crate) const TABLES: &[VirtualTableDefinition] = &[$(VirtualTableDefinition {
            schema: $schema,
            name: $name,
            columns: $columns,
            source: VirtualRowSource::Empty,
        }),*];
    };
}

empty! {
    "information_schema" "TABLESPACES" "
        TABLESPACE_NAME varchar(64) not null
        ENGINE varchar(64) not null
        TABLESPACE_TYPE varchar(64)
        LOGFILE_GROUP_NAME varchar(64)
        EXTENT_SIZE bigint unsigned
        AUTOEXTEND_SIZE bigint unsigned
        MAXIMUM_SIZE bigint unsigned
        NODEGROUP_ID bigint unsigned
        TABLESPACE_COMMENT varchar(2048)";
    "information_schema" "PROFILING" "
        QUERY_ID int not null
        SEQ int not null
        STATE varchar(30) not null
        DURATION decimal(9,6) not null
        CPU_USER decimal(9,6)
        CPU_SYSTEM decimal(9,6)
        CONTEXT_VOLUNTARY int
        CONTEXT_INVOLUNTARY int
        BLOCK_OPS_IN int
        BLOCK_OPS_OUT int
        MESSAGES_SENT int
        MESSAGES_RECEIVED int
        PAGE_FAULTS_MAJOR int
        PAGE_FAULTS_MINOR int
        SWAPS int
        SOURCE_FUNCTION varchar(30)
        SOURCE_FILE varchar(20)
        SOURCE_LINE int";
    "information_schema" "OPTIMIZER_TRACE" "
        QUERY varchar(65535) not null
        TRACE varchar(65535) not null
        MISSING_BYTES_BEYOND_MAX_MEM_SIZE int not null
        INSUFFICIENT_PRIVILEGES tinyint(1) not null";
    "information_schema" "FILES" "
        FILE_ID bigint
        FILE_NAME text
        FILE_TYPE varchar(256)
        TABLESPACE_NAME varchar(268) not null
        TABLE_CATALOG char(0) not null
        TABLE_SCHEMA binary(0)
        TABLE_NAME binary(0)
        LOGFILE_GROUP_NAME varchar(256)
        LOGFILE_GROUP_NUMBER bigint
        ENGINE varchar(64) not null
        FULLTEXT_KEYS binary(0)
        DELETED_ROWS binary(0)
        UPDATE_COUNT binary(0)
        FREE_EXTENTS bigint
        TOTAL_EXTENTS bigint
        EXTENT_SIZE bigint
        INITIAL_SIZE bigint
        MAXIMUM_SIZE bigint
        AUTOEXTEND_SIZE bigint
        CREATION_TIME binary(0)
        LAST_UPDATE_TIME binary(0)
        LAST_ACCESS_TIME binary(0)
        RECOVER_TIME binary(0)
        TRANSACTION_COUNTER binary(0)
        VERSION bigint
        ROW_FORMAT varchar(256)
        TABLE_ROWS binary(0)
        AVG_ROW_LENGTH binary(0)
        DATA_LENGTH binary(0)
        MAX_DATA_LENGTH binary(0)
        INDEX_LENGTH binary(0)
        DATA_FREE bigint
        CREATE_TIME binary(0)
        UPDATE_TIME binary(0)
        CHECK_TIME binary(0)
        CHECKSUM binary(0)
        STATUS varchar(256)
        EXTRA varchar(256)";
    "information_schema" "COLUMN_STATISTICS" "
        SCHEMA_NAME varchar(64) not null
        TABLE_NAME varchar(64) not null
        COLUMN_NAME varchar(64) not null
        HISTOGRAM json not null";
    "information_schema" "INNODB_METRICS" "
        NAME varchar(193) not null
        SUBSYSTEM varchar(193) not null
        COUNT bigint not null
        MAX_COUNT bigint
        MIN_COUNT bigint
        AVG_COUNT float
        COUNT_RESET bigint not null
        MAX_COUNT_RESET bigint
        MIN_COUNT_RESET bigint
        AVG_COUNT_RESET float
        TIME_ENABLED datetime
        TIME_DISABLED datetime
        TIME_ELAPSED bigint
        TIME_RESET datetime
        STATUS varchar(193) not null
        TYPE varchar(193) not null
        COMMENT varchar(193) not null";
    "information_schema" "INNODB_CMP" "
        page_size int not null
        compress_ops int not null
        compress_ops_ok int not null
        compress_time int not null
        uncompress_ops int not null
        uncompress_time int not null";
    "information_schema" "INNODB_CMPMEM" "
        page_size int not null
        buffer_pool_instance int not null
        pages_used int not null
        pages_free int not null
        relocation_ops bigint not null
        relocation_time int not null";
    "performance_schema" "host_cache" "
        IP varchar(64) not null
        HOST varchar(255)
        HOST_VALIDATED enum('YES','NO') not null
        SUM_CONNECT_ERRORS bigint not null
        COUNT_HOST_BLOCKED_ERRORS bigint not null
        COUNT_NAMEINFO_TRANSIENT_ERRORS bigint not null
        COUNT_NAMEINFO_PERMANENT_ERRORS bigint not null
        COUNT_FORMAT_ERRORS bigint not null
        COUNT_ADDRINFO_TRANSIENT_ERRORS bigint not null
        COUNT_ADDRINFO_PERMANENT_ERRORS bigint not null
        COUNT_FCRDNS_ERRORS bigint not null
        COUNT_HOST_ACL_ERRORS bigint not null
        COUNT_NO_AUTH_PLUGIN_ERRORS bigint not null
        COUNT_AUTH_PLUGIN_ERRORS bigint not null
        COUNT_HANDSHAKE_ERRORS bigint not null
        COUNT_PROXY_USER_ERRORS bigint not null
        COUNT_PROXY_USER_ACL_ERRORS bigint not null
        COUNT_AUTHENTICATION_ERRORS bigint not null
        COUNT_SSL_ERRORS bigint not null
        COUNT_MAX_USER_CONNECTIONS_ERRORS bigint not null
        COUNT_MAX_USER_CONNECTIONS_PER_HOUR_ERRORS bigint not null
        COUNT_DEFAULT_DATABASE_ERRORS bigint not null
        COUNT_INIT_CONNECT_ERRORS bigint not null
        COUNT_LOCAL_ERRORS bigint not null
        COUNT_UNKNOWN_ERRORS bigint not null
        FIRST_SEEN timestamp not null
        LAST_SEEN timestamp not null
        FIRST_ERROR_SEEN timestamp
        LAST_ERROR_SEEN timestamp";
}
