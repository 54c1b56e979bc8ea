-- The changes that the readers stream. A transaction changes each row at most once and no unique value,
-- because Ilmenite logs a transaction's net effect, and the result is compared with MySQL's log.
SET NAMES utf8mb4, time_zone = '+00:00';
USE shop;
INSERT INTO numbers VALUES (3, 127, 0, 1901, 32767, 0, 8388607, 0, 2147483647, 0, 9223372036854775807,
    18446744073709551615, -0.125, 1e-300, 0.05, -0.5, 0, 1, 0, 0);
INSERT INTO times VALUES (3, '1000-01-01', '838:59:59', '00:00:00', '-12:00:00.5', '9999-12-31 23:59:59',
    '1970-01-01', '1969-12-31 23:59:59.999999', '2000-01-01', '2020-06-30 12:00:00.5');
INSERT INTO strings VALUES (3, '', 'z', '', 'ü', '', '', '', '', '', '', '', '', 'small', '', '[]');
UPDATE numbers SET i4 = 7;
UPDATE times SET d = '2020-01-02';
UPDATE strings SET c = 'new', j = JSON_SET(j, '$.d', 'added');
BEGIN;
DELETE FROM numbers WHERE id = 1;
DELETE FROM times WHERE id = 1;
DELETE FROM strings WHERE id = 1;
INSERT INTO numbers (i1) VALUES (4), (5);
COMMIT;
BEGIN;
INSERT INTO times (id) VALUES (9);
ROLLBACK;

CREATE TABLE items (id INT PRIMARY KEY, name VARCHAR(20) NOT NULL, price INT, note TEXT) COMMENT 'it''s new';
INSERT INTO items VALUES (1, 'anvil', 10, 'heavy'), (2, 'bolt', 1, NULL);
ALTER TABLE items ADD COLUMN stock INT NOT NULL DEFAULT 5 AFTER name;
UPDATE items SET price = price + 1;
ALTER TABLE items DROP COLUMN note;
INSERT INTO items VALUES (3, 'chain', 1, 30);
ALTER TABLE items ADD INDEX by_price (price), ADD UNIQUE KEY by_name (name);
ALTER TABLE items MODIFY price DECIMAL(8, 2);
UPDATE items SET price = 2.5 WHERE id = 2;
FLUSH BINARY LOGS;
ALTER TABLE items CHANGE name title VARCHAR(100) NOT NULL;
ALTER TABLE items ADD COLUMN worth DECIMAL(20, 2) AS (price * stock) VIRTUAL;
ALTER TABLE items ALTER stock SET DEFAULT 6;
ALTER TABLE items DROP INDEX by_price;
RENAME TABLE items TO goods;
INSERT INTO goods (id, title, price) VALUES (4, 'drill', 99.99);
DELETE FROM goods WHERE id = 1;
CREATE TABLE orders (
    id INT PRIMARY KEY, good INT, made DATETIME DEFAULT CURRENT_TIMESTAMP, CHECK (id > 0),
    FOREIGN KEY (good) REFERENCES goods (id)
);
INSERT INTO orders VALUES (1, 4, '2020-01-01');
CREATE TABLE parts (id INT PRIMARY KEY, n INT) PARTITION BY RANGE (id) (
    PARTITION low VALUES LESS THAN (10), PARTITION high VALUES LESS THAN (20)
);
ALTER TABLE parts ADD PARTITION (PARTITION rest VALUES LESS THAN MAXVALUE);
INSERT INTO parts VALUES (1, 1), (11, 2), (21, 3);
TRUNCATE TABLE parts;
INSERT INTO parts VALUES (1, 4);
CREATE TABLE scratch LIKE parts;
DROP TABLE scratch;
CREATE OR REPLACE VIEW names AS SELECT id, title FROM goods;
CREATE DATABASE other;
DROP DATABASE other;

-- The event of this row spans two packets.
CREATE TABLE big (id INT PRIMARY KEY, content LONGBLOB);
INSERT INTO big VALUES (1, REPEAT('0123456789abcdef', 1100000));
INSERT INTO done VALUES (1);
