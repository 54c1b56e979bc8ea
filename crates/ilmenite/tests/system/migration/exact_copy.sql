CREATE TABLE kinds (id INT PRIMARY KEY, n INT DEFAULT 0, price DOUBLE(8,2), f FLOAT, g FLOAT(7,3), d DOUBLE,
    e ENUM('a', '', '😀', '1', '?') DEFAULT '😀', s SET('', 'x', '🎈'), note VARCHAR(9) NOT NULL DEFAULT 'é😀',
    raw VARBINARY(4) DEFAULT X'00FF27', han VARCHAR(9) CHARSET gbk COLLATE gbk_bin, wide CHAR(3) CHARSET utf16,
    money DECIMAL(30,18), u INT UNSIGNED, at TIMESTAMP(3) NULL, day DATE, t TIME(1), y YEAR, b BIT(64), p POINT, j JSON,
    local_day DATE AS (DATE(at)) STORED, marked VARCHAR(20) AS (CONCAT(note, '🎈', 'a' = 'A')) VIRTUAL,
    CHECK (HOUR(at) < 12)) CHARSET utf8mb4;
INSERT INTO kinds (id, price, f, g, d, e, s, han, wide, money, u, at, day, t, y, b, p) VALUES
    (1, 1.14, 1.2345678, 1.001, -0e0, 'invalid', 1, '汉字', '😀', 2.123456789012345678, 5, '2024-01-02 03:00:00.125',
     '2024-02-31', '-838:59:58.5', 0, ~0, POINT(1, 2)),
    (2, -0.07, -0e0, -9999.999, -2.2250738585072014e-308, 2, 0, '', '', 19.9, 0, 0, 0, 0, 2155, 0, NULL),
    (3, 3.47, 3.4e38, 0, 5e-324, 3, 7, NULL, 'é', -1, 1, NULL, '2024-00-00', NULL, NULL, 48, NULL),
    (4, NULL, 1e-45, NULL, 1.7976931348623157e308, 4, 2, 'a', NULL, 0, 2, NULL, NULL, NULL, NULL, NULL, NULL);
UPDATE kinds SET j = JSON_OBJECT('money', money, 'list', JSON_ARRAY(u, 5, JSON_ARRAY(19.90, 1.5, 1.5e0, 1e0),
    JSON_OBJECT('at', at, 'day', day, 't', t), '2024-01-02', NULL, TRUE, CAST(7 AS DECIMAL), JSON_ARRAY()),
    'raw', REPEAT(raw, 30), 'a"\\', CONCAT('x\n]', CHAR(31 USING utf8mb4)), 'd', d, 'now', NOW(), 'b', b, 'y', y) WHERE id < 3;
UPDATE kinds SET j = JSON_EXTRACT(JSON_ARRAY(1.50), '$[0]') WHERE id = 3;
CREATE TABLE keyless (n INT, d DOUBLE, j JSON);
INSERT INTO keyless VALUES (0, 0, NULL), (0, -0e0, NULL), (0, 1, JSON_ARRAY(1.5e0)), (0, 1, JSON_ARRAY(1.50));
SET collation_connection = utf8mb4_general_ci;
CREATE SQL SECURITY INVOKER VIEW folded AS SELECT id, IF(id = 1, 'Paid', 'Open') AS state FROM kinds;
SET collation_connection = utf8mb4_bin;
CREATE SQL SECURITY INVOKER VIEW unfolded AS SELECT id, IF(id = 1, 'Paid', 'Open') AS state FROM kinds;
