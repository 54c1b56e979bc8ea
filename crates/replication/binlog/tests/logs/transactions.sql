-- Transaction boundaries, and statements whose meaning depends on the session.
CREATE TABLE parent (
  id int NOT NULL,
  v int,
  PRIMARY KEY (id)
);
CREATE TABLE plain (
  id int NOT NULL,
  PRIMARY KEY (id)
) ENGINE = MyISAM;
BEGIN;
INSERT INTO parent VALUES (1, 1);
SAVEPOINT kept;
INSERT INTO parent VALUES (2, 2);
SAVEPOINT undone;
INSERT INTO parent VALUES (3, 3);
ROLLBACK TO undone;
UPDATE parent SET v = 20 WHERE id = 2;
COMMIT;
-- This transaction ends with a COMMIT statement instead of an XID event.
INSERT INTO plain VALUES (1);

XA START 'one', 'branch', 7;
INSERT INTO parent VALUES (4, 4);
XA END 'one', 'branch', 7;
XA PREPARE 'one', 'branch', 7;
XA COMMIT 'one', 'branch', 7;
XA START 'two';
INSERT INTO parent VALUES (5, 5);
XA END 'two';
XA PREPARE 'two';
XA ROLLBACK 'two';
XA START 'three';
INSERT INTO parent VALUES (6, 6);
XA END 'three';
XA COMMIT 'three' ONE PHASE;

SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES', time_zone = '+02:00', foreign_key_checks = 0;
SET timestamp = 1700000000.25;
ALTER TABLE "plain" ADD "at" datetime(6) DEFAULT CURRENT_TIMESTAMP(6);
DROP TABLE plain;
INSERT INTO parent VALUES (7, 7);
