SET cte_max_recursion_depth = 3000;
CREATE TABLE t (id BIGINT PRIMARY KEY, k INT, u INT, v INT, KEY (k), UNIQUE (u));
CREATE TABLE plain (id INT PRIMARY KEY, v INT);
CREATE TABLE numbered (id BIGINT PRIMARY KEY AUTO_INCREMENT, k INT, KEY (k));
CREATE TABLE parent (id INT PRIMARY KEY, other INT, v INT);
CREATE TABLE child (id INT PRIMARY KEY, parent_id INT, FOREIGN KEY (parent_id) REFERENCES parent (id));
CREATE TABLE `lines` (order_id INT, line INT, v INT, PRIMARY KEY (order_id, line));
-- Each value of k has one row, except that 10000 has 10 rows and 100000 has 100.
INSERT INTO t WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000) SELECT i, IF(i > 2900, 100000, IF(i > 2890, 10000, i)), i, 0 FROM n;
INSERT INTO plain SELECT id, 0 FROM t;
INSERT INTO numbered SELECT id, id FROM t;
INSERT INTO parent SELECT id, id + 1000, 0 FROM t;
INSERT INTO child SELECT id, id FROM t;
INSERT INTO `lines` SELECT (id + 9) DIV 10, id % 10, 0 FROM t;
ANALYZE TABLE t, plain, numbered, parent, child, `lines`;
