-- MariaDB's compressed events, GTID domains and old temporal formats.
SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10, GLOBAL mysql56_temporal_format = OFF;
CREATE TABLE items (
  id int NOT NULL,
  body text,
  t time,
  dt datetime,
  ts timestamp NULL,
  PRIMARY KEY (id)
);
INSERT INTO items VALUES
  (1, REPEAT('compressed ', 30), '-838:59:59', '9999-12-31 23:59:59', '2024-02-29 01:02:03'),
  (2, 'two', '12:34:56', '0000-00-00', '0000-00-00'), (3, 'to be deleted', NULL, NULL, NULL);
SET gtid_domain_id = 7;
UPDATE items SET body = 'in another domain' WHERE id = 2;
SET server_id = 99;
DELETE FROM items WHERE id = 3;
SET GLOBAL log_bin_compress = OFF, GLOBAL mysql56_temporal_format = ON;
CREATE TABLE packed (
  id int NOT NULL,
  v varchar(255) COMPRESSED CHARACTER SET latin1,
  t text COMPRESSED,
  PRIMARY KEY (id)
);
INSERT INTO packed VALUES (1, REPEAT('é', 200), REPEAT('ab', 100)), (2, 'short', '');
