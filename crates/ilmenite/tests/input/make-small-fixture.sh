#!/usr/bin/env bash
# Writes a fixture for a revision that introduced a format between two releases: make-small-fixture.sh PROGRAM ARCHIVE
# It holds the data directory of a killed server, and a backup if the revision can write one. Needs mysql, tar and zstd.
set -euo pipefail
program=$1 archive=$2 port=4963
dir=$(mktemp -d)
"$program" server --store "$dir/data" --port $port --status-port 0 2>"$dir/log" &
server=$!
trap 'kill $server 2>/dev/null || true; rm -rf "$dir"' EXIT
sql() { mysql --no-defaults --host 127.0.0.1 --port $port --user root --default-character-set utf8mb4 "$@"; }
for _ in {1..300}; do
    if sql -e 'SELECT 1' >/dev/null 2>&1; then break; fi
    sleep 0.2
done

sql test <<'SQL'
CREATE TABLE cities (
    id INT PRIMARY KEY AUTO_INCREMENT,
    exact VARCHAR(20),
    general VARCHAR(20) COLLATE utf8mb4_general_ci,
    unicode VARCHAR(20) COLLATE utf8mb4_unicode_ci,
    latin VARCHAR(20) CHARACTER SET latin1,
    KEY (exact), KEY (general), KEY (unicode)
);
INSERT INTO cities (exact, general, unicode, latin) VALUES
    ('Köln', 'Köln', 'Köln', 'Köln'), ('KÖLN', 'KÖLN', 'KÖLN', 'KÖLN'), ('Gießen', 'Gießen', 'Gießen', '€');
ALTER TABLE cities ADD INDEX (latin), ADD COLUMN founded INT NOT NULL DEFAULT 50;
CREATE USER reader;
GRANT SELECT ON test.* TO reader;
SQL
contents=(data)
if sql -e "BACKUP DATABASE test TO 'file://$dir/backup'"; then
    contents+=(backup)
fi
kill -KILL $server
wait $server || true
find "$dir" -name '*.jnl' -exec fallocate --dig-holes {} \;
tar -C "$dir" --sparse --sort=name --owner=0 --group=0 --numeric-owner -cf - "${contents[@]}" | zstd -q -19 -f -o "$archive"
