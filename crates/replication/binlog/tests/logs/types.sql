-- Every column type, with its extreme values. The tests read one column definition from each line.
CREATE TABLE numbers (
  id int NOT NULL,
  y year,
  tiny tinyint,
  utiny tinyint unsigned,
  b1 bit(1),
  small smallint,
  usmall smallint unsigned,
  medium mediumint,
  umedium mediumint unsigned,
  uint int unsigned,
  big bigint,
  ubig bigint unsigned,
  f float,
  d double,
  money decimal(10,2),
  wide decimal(65,30),
  whole decimal(9,0) unsigned,
  b13 bit(13),
  b64 bit(64),
  PRIMARY KEY (id)
);
INSERT INTO numbers VALUES
  (1, 1901, -128, 0, 0, -32768, 0, -8388608, 0, 0, -9223372036854775808, 0, -1.5, -2.25e-300, -99999999.99,
    -12345678901234567890123456789012345.123456789012345678901234567890, 0, 0, 0),
  (2, 2155, 127, 255, 1, 32767, 65535, 8388607, 16777215, 4294967295, 9223372036854775807,
    18446744073709551615, 1024.25, 0.1, 0.05, 0.000000000000000000000000000001, 999999999, 8191,
    0xffffffffffffffff);
INSERT INTO numbers (id, y, medium, b13) VALUES (3, 0, -1, 258), (4, NULL, NULL, NULL);
UPDATE numbers SET id = 5, money = -0.01 WHERE id = 3;
DELETE FROM numbers WHERE id = 4;

CREATE TABLE times (
  id int NOT NULL,
  d date,
  t0 time,
  t1 time(1),
  t4 time(4),
  t6 time(6),
  dt0 datetime,
  dt2 datetime(2),
  dt6 datetime(6),
  ts0 timestamp NULL,
  ts3 timestamp(3) NULL,
  ts5 timestamp(5) NULL,
  PRIMARY KEY (id)
);
INSERT INTO times VALUES
  (1, '9999-12-31', '838:59:59', '12:34:56.7', '00:00:00.0001', '838:59:58.999999', '9999-12-31 23:59:59',
    '2024-02-29 01:02:03.45', '1000-01-01 00:00:00.000001', '2038-01-19 03:14:07', '1970-01-01 00:00:01.001',
    '2024-02-29 23:59:59.99999'),
  (2, '0000-00-00', '-838:59:59', '-00:00:00.1', '-01:02:03.0004', '-300:00:00.000001', '0000-00-00',
    '2020-00-15', '2020-06-00', '0000-00-00', '0000-00-00', NULL),
  (3, '2020-02-00', '00:00:00', '-00:00:01.0', '-00:00:02.0000', '-00:00:00.999999', NULL, NULL, NULL, NULL,
    NULL, NULL);

CREATE TABLE strings (
  id varchar(20) NOT NULL,
  bin binary(4) NOT NULL,
  c char(10),
  long_c char(255),
  long_v varchar(300),
  vb varbinary(10),
  latin varchar(10) CHARACTER SET latin1 COLLATE latin1_swedish_ci,
  wide char(4) CHARACTER SET utf16 COLLATE utf16_general_ci,
  chinese varchar(4) CHARACTER SET gbk COLLATE gbk_bin,
  tt tinytext,
  t text,
  mt mediumtext,
  lt longtext,
  b blob,
  e enum('x','y','zé'),
  le enum('é','b') CHARACTER SET latin1 COLLATE latin1_swedish_ci,
  s set('a','b','c','d','e','f','g','h','i'),
  PRIMARY KEY (bin,id(5))
);
INSERT INTO strings VALUES
  ('first', 0x61000000, 'pad  ', 'ünï', REPEAT('v', 260), 0x00ff00, 'é€', 'a😀 ', '中文', 'tiny', '😀',
    'medium', 'long', 0x0001, 'zé', 'é', 'a,i'),
  ('', 0x20200020, '', '', '', '', '', '', '', '', '', '', '', '', 'none', 'b', '');
UPDATE strings SET latin = 'ß', s = 'b' WHERE id = '';

CREATE TABLE documents (
  id bigint unsigned NOT NULL,
  j json,
  note varchar(10),
  title varchar(10),
  code varchar(10) CHARACTER SET ascii COLLATE ascii_bin,
  PRIMARY KEY (id)
);
INSERT INTO documents (id, j) VALUES
  (1, '{"b": [1, -40000, 3000000000, 18446744073709551615, 2.5, true, false, null], "aa": {"": "é"}}'),
  (2, '"text"'), (3, '[]'), (4, 'null'), (5, NULL), (6, '-7');
INSERT INTO documents (id, j) VALUES (7, JSON_ARRAY(-1.50, DATE '2024-02-29', TIME '-12:34:56.5',
  TIMESTAMP '2024-02-29 01:02:03.000004'));
