//! Schema changes that can be applied to the workload's table `w` while it is being written to.

pub(crate) struct Change {
    /// The setup statements that the change requires.
    pub before: &'static [&'static str],
    pub statement: &'static str,
    /// The statements that restore the table's original schema.
    pub after: &'static [&'static str],
}

const fn change(
    before: &'static [&'static str],
    statement: &'static str,
    after: &'static [&'static str],
) -> Change {
    Change {
        before,
        statement,
        after,
    }
}

pub(crate) const SYSBENCH_BUILD: Change = change(
    &[],
    "ALTER TABLE sbtest1 ADD INDEX i_pad (pad, c(10))",
    &["ALTER TABLE sbtest1 DROP INDEX i_pad"],
);

const ADD_UNIQUE: Change = change(
    &[],
    "ALTER TABLE w ADD UNIQUE INDEX u_u (u)",
    &["ALTER TABLE w DROP INDEX u_u"],
);
const ADD_TWO: Change = change(
    &[],
    "ALTER TABLE w ADD INDEX i_k (k), ADD INDEX i_c (c, s)",
    &["ALTER TABLE w DROP INDEX i_k, DROP INDEX i_c"],
);
const CREATE_UNIQUE: Change = change(
    &[],
    "CREATE UNIQUE INDEX u_sid ON w (s(20), id)",
    &["DROP INDEX u_sid ON w"],
);

/// The changes that build ordinary column indexes.
pub(crate) const BUILDS: [Change; 3] = [ADD_UNIQUE, ADD_TWO, CREATE_UNIQUE];

/// Schema changes of every kind. Any two of them can run concurrently.
pub(crate) const CHANGES: [Change; 18] = [
    ADD_UNIQUE,
    ADD_TWO,
    CREATE_UNIQUE,
    change(
        &["ALTER TABLE w ADD UNIQUE INDEX u_there (u)"],
        "ALTER TABLE w MODIFY u VARCHAR(20)",
        &["ALTER TABLE w MODIFY u BIGINT, DROP INDEX u_there"],
    ),
    change(
        &["ALTER TABLE w MODIFY u VARCHAR(20), ADD UNIQUE INDEX u_back (u, k)"],
        "ALTER TABLE w MODIFY u BIGINT",
        &["ALTER TABLE w DROP INDEX u_back"],
    ),
    change(
        &["ALTER TABLE w MODIFY c CHAR(120) DEFAULT ''"],
        "ALTER TABLE w MODIFY c CHAR(120) NOT NULL DEFAULT ''",
        &[],
    ),
    change(
        &["ALTER TABLE w ADD INDEX i_s (s)"],
        "ALTER TABLE w CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
        &[
            "ALTER TABLE w CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            "ALTER TABLE w DROP INDEX i_s",
        ],
    ),
    change(
        &[],
        "ALTER TABLE w ADD COLUMN g BIGINT AS (k * 2 + id) STORED, ADD INDEX i_g (g)",
        &["ALTER TABLE w DROP COLUMN g"],
    ),
    change(
        &["ALTER TABLE w ADD COLUMN v BIGINT AS (k * 2 - id) VIRTUAL, ADD INDEX i_v (v)"],
        "ALTER TABLE w DROP COLUMN v",
        &[],
    ),
    change(
        &[],
        "ALTER TABLE w ADD INDEX i_e ((k * 7 % 1000))",
        &["ALTER TABLE w DROP INDEX i_e"],
    ),
    change(
        &[],
        "ALTER TABLE w ADD UNIQUE INDEX i_p (u) WHERE u > 1000",
        &["ALTER TABLE w DROP INDEX i_p"],
    ),
    change(
        &[],
        "ALTER TABLE w ADD INDEX i_m ((CAST(JSON_ARRAY(k, k % 7) AS SIGNED ARRAY)))",
        &["ALTER TABLE w DROP INDEX i_m"],
    ),
    change(
        &[],
        "ALTER TABLE w ADD CONSTRAINT k_new CHECK (k >= 0)",
        &["ALTER TABLE w DROP CHECK k_new"],
    ),
    change(
        &["ALTER TABLE w ADD CONSTRAINT k_old CHECK (k > -1)"],
        "ALTER TABLE w DROP CHECK k_old",
        &[],
    ),
    change(
        &[
            "CREATE TABLE p (id INT NOT NULL PRIMARY KEY)",
            "INSERT INTO p VALUES (0), (1), (2), (3), (4)",
            "ALTER TABLE w ADD COLUMN p INT AS (k % 5) STORED, ADD INDEX i_of_p (p)",
        ],
        "ALTER TABLE w ADD CONSTRAINT f_new FOREIGN KEY (p) REFERENCES p (id)",
        &[
            "ALTER TABLE w DROP FOREIGN KEY f_new",
            "ALTER TABLE w DROP COLUMN p",
            "DROP TABLE p",
        ],
    ),
    change(
        &[
            "CREATE TABLE q (id INT NOT NULL PRIMARY KEY)",
            "INSERT INTO q VALUES (0), (1), (2), (3), (4)",
            "ALTER TABLE w ADD COLUMN q INT AS (k % 5) STORED, ADD INDEX i_of_q (q)",
            "ALTER TABLE w ADD CONSTRAINT f_old FOREIGN KEY (q) REFERENCES q (id)",
        ],
        "ALTER TABLE w DROP FOREIGN KEY f_old",
        &["ALTER TABLE w DROP COLUMN q", "DROP TABLE q"],
    ),
    change(
        &["ALTER TABLE w ADD INDEX i_t (t)"],
        "ALTER TABLE w MODIFY t VARCHAR(30) NOT NULL DEFAULT '2000-01-01'",
        &[
            "ALTER TABLE w DROP INDEX i_t",
            "ALTER TABLE w MODIFY t DATETIME NOT NULL DEFAULT '2000-01-01'",
        ],
    ),
    // The first time that the primary key is replaced, the old primary key is clustered, and the rows keep
    // their storage keys.
    change(&[], "ALTER TABLE w DROP PRIMARY KEY, ADD PRIMARY KEY (id)", &[]),
];
