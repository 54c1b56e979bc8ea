-- Columns that SELECT * does not show, or that Ilmenite does not have.
CREATE TABLE hidden (
  id int NOT NULL,
  j json,
  doubled int AS (id * 2),
  secret int INVISIBLE,
  place point,
  v vector(2),
  last int unsigned,
  PRIMARY KEY (id),
  KEY ((id + 1)),
  KEY ((CAST(j->'$.n' AS unsigned ARRAY))),
  KEY ((CAST(j->'$.s' AS char(10) ARRAY)))
);
INSERT INTO hidden (id, j, secret, place, v, last)
  VALUES (1, '{"n": [1, 2], "s": ["a"]}', 5, POINT(1, 2), STRING_TO_VECTOR('[1, 2]'), 4000000000);
UPDATE hidden SET j = '{"n": [3]}';
