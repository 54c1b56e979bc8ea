-- The tables for the DBA tools, with an integer, a string and a composite primary key, and without any.
CREATE DATABASE store;
USE store;
CREATE TABLE customers (
    id INT AUTO_INCREMENT, email VARCHAR(40) NOT NULL, city VARCHAR(20), born DATE, token VARBINARY(4) DEFAULT 'ab',
    PRIMARY KEY (id) USING BTREE, UNIQUE KEY by_email (email), KEY by_city (city), KEY by_born (born) USING BTREE
);
CREATE TABLE coupons (code VARCHAR(32) PRIMARY KEY, cents INT, days INT, KEY cents (cents), KEY terms (cents, days));
CREATE TABLE items (customer INT, line SMALLINT, amount DECIMAL(8, 2), PRIMARY KEY (customer, line));
CREATE TABLE visits (day INT NOT NULL, page INT, KEY by_day (day));
CREATE TABLE events (id BIGINT UNSIGNED PRIMARY KEY, kind INT, KEY by_kind (kind, id)) PARTITION BY HASH (id) PARTITIONS 3;
CREATE TABLE countries (id INT PRIMARY KEY, name CHAR(9));
SET cte_max_recursion_depth = 4500;
INSERT INTO customers (id, email, city, born)
    WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 4500)
    SELECT n, CONCAT('user', n), CONCAT('city', n % 500), '1980-01-01' + INTERVAL n DAY FROM numbers;
INSERT INTO coupons SELECT MD5(id), id % 900, id % 7 FROM customers;
INSERT INTO items SELECT id DIV 7, id % 7, id / 4 FROM customers;
INSERT INTO visits SELECT id DIV 3, id FROM customers;
INSERT INTO events SELECT id, id % 9 FROM customers;
INSERT INTO countries SELECT id, city FROM customers WHERE id <= 200;
