-- The log formats that one MySQL 8 session can turn on.
CREATE TABLE items (
  id int NOT NULL,
  n int,
  body text,
  plain json,
  j json,
  PRIMARY KEY (id)
);
INSERT INTO items VALUES
  (1, 1, 'one', '1', '{"name": "a rather long name", "tags": ["x", "y", "z"], "a b": {"n": 100000}}'),
  (2, 2, 'two', '2', '["a rather long element", 1, 2, 3]');

SET binlog_row_value_options = PARTIAL_JSON;
UPDATE items SET j = JSON_REMOVE(JSON_SET(j, '$.name', 'short', '$."a b".n', 7), '$.tags[1]'), plain = '[]'
  WHERE id = 1;
SET binlog_row_image = MINIMAL;
UPDATE items SET j = JSON_REPLACE(j, '$[0]', 'first', '$.name', 'min');
UPDATE items SET n = NULL WHERE id = 2;
INSERT INTO items (id, n) VALUES (3, 3), (4, 4);
DELETE FROM items WHERE id = 3;
SET binlog_row_image = NOBLOB, binlog_row_value_options = '';
UPDATE items SET n = 10 WHERE id = 1;

SET binlog_row_image = FULL, binlog_transaction_compression = ON, binlog_rows_query_log_events = ON;
BEGIN;
INSERT INTO items VALUES (5, 5, REPEAT('compressed ', 20), NULL, NULL);
UPDATE items SET n = 50 WHERE id = 5;
COMMIT;

SET binlog_transaction_compression = OFF, binlog_rows_query_log_events = OFF;
SET gtid_next = 'AUTOMATIC:batch_7';
INSERT INTO items (id) VALUES (6);
SET gtid_next = 'f0e1d2c3-b4a5-9687-7869-5a4b3c2d1e0f:other:300';
INSERT INTO items (id) VALUES (7);
SET gtid_next = AUTOMATIC;
