-- The statements behind mysql84.binlog and mysql96.binlog. To record a log, start a new server with GTIDs, run
-- this file with `mysql --default-character-set=utf8mb4`, run FLUSH BINARY LOGS, and copy the first log.
CREATE DATABASE d;
USE d;
SET sql_mode = '', time_zone = '+03:00';

-- Referential actions, which InnoDB does not log.
CREATE TABLE parent (id INT PRIMARY KEY, code CHAR(5) CHARACTER SET latin1, UNIQUE (code));
CREATE TABLE child (id INT PRIMARY KEY, parent INT, code VARCHAR(9) CHARACTER SET latin1,
  touched TIMESTAMP NOT NULL DEFAULT '2020-01-01 00:00:00' ON UPDATE CURRENT_TIMESTAMP,
  FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE,
  FOREIGN KEY (code) REFERENCES parent (code) ON DELETE SET NULL ON UPDATE CASCADE);
CREATE TABLE by_prefix (child INT, n INT, PRIMARY KEY (child, n),
  FOREIGN KEY (child) REFERENCES child (id) ON DELETE CASCADE ON UPDATE CASCADE);
CREATE TABLE by_key (parent INT PRIMARY KEY,
  FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE);
CREATE TABLE keyless (parent INT, n INT,
  FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE SET NULL ON UPDATE SET NULL);
CREATE TABLE tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES tree (id) ON DELETE CASCADE);
INSERT INTO parent VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd'), (5, 'e');
INSERT INTO child (id, parent, code) VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'a'), (4, 3, 'c'), (5, 4, 'd');
INSERT INTO by_prefix VALUES (1, 1), (1, 2), (3, 1), (4, 1), (5, 1);
INSERT INTO by_key VALUES (1), (2), (3);
INSERT INTO keyless VALUES (1, 1), (1, 1), (2, 2), (3, 3), (5, 5);
INSERT INTO tree VALUES (1, NULL), (2, 1), (3, 2), (4, 2), (5, NULL), (6, 5), (7, 7), (8, NULL);
DELETE FROM parent WHERE id = 1;
UPDATE parent SET id = 20 WHERE id = 2;
UPDATE parent SET code = 'C' WHERE id = 3;
UPDATE child SET id = 30, touched = touched WHERE id = 3;
UPDATE keyless SET n = 9 WHERE parent IS NULL AND n = 1 LIMIT 1;
DELETE FROM tree WHERE id IN (1, 3, 7);
CREATE TABLE ring (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES ring (id) ON DELETE SET NULL);
INSERT INTO ring VALUES (1, 1), (2, 1);
DELETE FROM ring WHERE id = 1;
SET foreign_key_checks = 0;
DELETE FROM parent WHERE id = 4;
INSERT INTO by_key VALUES (99);
SET foreign_key_checks = 1;

-- Rows that triggers write are logged.
CREATE TABLE audit (n INT);
CREATE TRIGGER note AFTER INSERT ON tree FOR EACH ROW INSERT INTO audit VALUES (NEW.id);
INSERT INTO tree VALUES (9, 8);

-- Values that a strict server would refuse.
CREATE TABLE lenient (id INT AUTO_INCREMENT PRIMARY KEY, d DATE, t DATETIME, s TIMESTAMP NULL, e ENUM('a'),
  y YEAR);
SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES';
INSERT INTO lenient VALUES (0, '0000-00-00', '2020-00-01 01:02:03', 0, 'no', 0), (7, '2021-02-30', 0, NULL, 'a', 1901);
UPDATE lenient SET y = 2155;
SET sql_mode = '';

-- Every type, with each kind of image and key.
CREATE TABLE typed (id INT NOT NULL, ti TINYINT, mi MEDIUMINT UNSIGNED, bi BIGINT UNSIGNED, de DECIMAL(30, 10),
  fl FLOAT, db DOUBLE, bt BIT(10) DEFAULT b'101', dt DATETIME(3), ts TIMESTAMP(6) NULL DEFAULT '2021-01-01 00:00:00',
  tm TIME(2), ch CHAR(4) DEFAULT 'c', bn BINARY(4) DEFAULT 'b', la VARCHAR(9) CHARACTER SET latin1,
  gb VARCHAR(9) COLLATE gbk_bin, tx TEXT CHARACTER SET utf8mb4, bl BLOB, en ENUM('x', 'y') NOT NULL,
  st SET('p', 'q'), nn INT NOT NULL, vi INT AS (ti + 1) VIRTUAL, sg INT AS (ti * 2) STORED, KEY (vi));
CREATE TABLE typed_primary LIKE typed;
ALTER TABLE typed_primary ADD PRIMARY KEY (id), ADD UNIQUE (mi);
CREATE TABLE typed_unique LIKE typed;
ALTER TABLE typed_unique ADD UNIQUE (id);
INSERT INTO typed (id, ti, mi, bi, de, fl, db, bt, dt, ts, tm, ch, bn, la, gb, tx, bl, en, st, nn) VALUES
  (1, -128, 16777215, 18446744073709551615, -12345678901234567890.0123456789, 1.5, -1e300, 1023,
   '9999-12-31 23:59:59.999', '2038-01-19 03:14:07.000001', '-838:59:58.99', 'é', x'6100', 'é€', '中', '😀 ', x'00ff',
   'y', 'p,q', 1),
  (2, 1, 0, 0, 0, -0e0, 0, 0, NULL, NULL, '0:0:0', '', '', '', '', '', '', 'x', '', 2);
INSERT INTO typed_primary (id, ti, mi, bi, de, fl, db, bt, dt, ts, tm, ch, bn, la, gb, tx, bl, en, st, nn)
  SELECT id, ti, mi, bi, de, fl, db, bt, dt, ts, tm, ch, bn, la, gb, tx, bl, en, st, nn FROM typed;
UPDATE typed SET nn = nn + 1;
UPDATE typed_primary SET nn = nn + 1;
SET binlog_row_image = 'MINIMAL';
INSERT INTO typed (id, ti) VALUES (3, 3);
INSERT INTO typed_primary (id, ti, mi) VALUES (3, 3, 3), (4, 4, 4);
INSERT INTO typed_unique (id, tx) VALUES (3, 'kept'), (4, 'gone');
UPDATE typed SET ti = 5 WHERE id = 3;
UPDATE typed_primary SET ti = 5, mi = 5 WHERE id = 3;
UPDATE typed_primary SET id = 10, mi = 3 WHERE id = 1;
UPDATE typed_unique SET id = 5, ti = 5 WHERE id = 3;
DELETE FROM typed_primary WHERE id = 4;
DELETE FROM typed_unique WHERE id = 4;
UPDATE parent SET id = 30 WHERE id = 3;
DELETE FROM parent WHERE id = 5;
SET binlog_row_image = 'NOBLOB';
INSERT INTO typed_primary (id, mi) VALUES (5, 50);
UPDATE typed_primary SET ti = 6;
UPDATE typed_primary SET bl = 'new' WHERE id = 2;
UPDATE typed SET ti = 7 WHERE id = 1;
SET binlog_row_image = 'FULL';
UPDATE typed_primary SET nn = nn + 1;
UPDATE typed_unique SET nn = nn + 1;

-- Partial JSON updates.
CREATE TABLE documents (id INT PRIMARY KEY, j JSON, n INT);
INSERT INTO documents VALUES (1, JSON_OBJECT('a', REPEAT('x', 80), 'b', JSON_ARRAY(1, 2, 3), 'c', 1.50), 0),
  (2, JSON_OBJECT('a', REPEAT('y', 80), 'b', JSON_ARRAY(4)), 0);
/*!80003 SET binlog_row_value_options = 'PARTIAL_JSON' */;
UPDATE documents SET j = JSON_REMOVE(JSON_SET(j, '$.b[0]', 7), '$.b[1]');
SET binlog_row_image = 'MINIMAL';
UPDATE documents SET j = JSON_REPLACE(j, '$.a', 'short') WHERE id = 1;
SET binlog_row_image = 'FULL';
UPDATE documents SET n = 1;

-- The final rows of each table, logged as plain inserts.
/*!80021 CREATE TABLE final_parent AS SELECT * FROM parent */;
/*!80021 CREATE TABLE final_child AS SELECT * FROM child */;
/*!80021 CREATE TABLE final_by_prefix AS SELECT * FROM by_prefix */;
/*!80021 CREATE TABLE final_by_key AS SELECT * FROM by_key */;
/*!80021 CREATE TABLE final_keyless AS SELECT * FROM keyless */;
/*!80021 CREATE TABLE final_tree AS SELECT * FROM tree */;
/*!80021 CREATE TABLE final_ring AS SELECT * FROM ring */;
/*!80021 CREATE TABLE final_audit AS SELECT * FROM audit */;
/*!80021 CREATE TABLE final_lenient AS SELECT * FROM lenient */;
/*!80021 CREATE TABLE final_typed AS SELECT * FROM typed */;
/*!80021 CREATE TABLE final_typed_primary AS SELECT * FROM typed_primary */;
/*!80021 CREATE TABLE final_typed_unique AS SELECT * FROM typed_unique */;
/*!80021 CREATE TABLE final_documents AS SELECT * FROM documents */;
