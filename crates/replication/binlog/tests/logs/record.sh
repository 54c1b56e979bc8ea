#!/usr/bin/env bash
# Records the logs in this directory again. For each SCRIPT.sql, a server writes SERVER-SCRIPT.binlog, and
# SERVER-SCRIPT.rows receives the final contents of the tables.
#
# Usage: record.sh SERVER PORT
#
# SERVER is mysql57, mysql84, mysql96 or mariadb. It must be a scratch server on 127.0.0.1 with a row-based
# binary log, GTIDs and a root account without a password, because this script deletes its log. MYSQL names
# the client of MySQL 8.4.
set -euo pipefail
cd "$(dirname "$0")"
server=$1 port=$2

sql() {
    "${MYSQL:-mysql}" --no-defaults -h 127.0.0.1 -P "$port" -u root --default-character-set=utf8mb4 \
        --init-command="SET NAMES utf8mb4, sql_mode = '', time_zone = '+00:00'" \
        --batch --skip-column-names --binary-as-hex "$@"
}

reset='RESET BINARY LOGS AND GTIDS' metadata='SET GLOBAL binlog_row_metadata = FULL'
case $server in
    mysql57) scripts=(types transactions) reset='RESET MASTER' ;;
    mysql84) scripts=(types transactions options cascades) reset+="; $metadata" ;;
    mysql96) scripts=(types cascades hidden) ;;
    mariadb) scripts=(types transactions extensions) reset="RESET MASTER; $metadata" ;;
    *) echo "unknown server $server" >&2 && exit 2 ;;
esac

for script in "${scripts[@]}"; do
    sql -e "DROP DATABASE IF EXISTS recorded; $reset"
    sql -e 'CREATE DATABASE recorded CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci'
    sql --skip-comments recorded <"$script.sql"
    sql -e 'FLUSH BINARY LOGS'
    base=$(sql -e 'SELECT @@log_bin_basename')
    install -m 644 "$base.000001" "$server-$script.binlog"
    for table in $(sql -e 'SHOW TABLES' recorded); do
        sql -e "SELECT '$table', t.* FROM $table t" recorded
    done >"$server-$script.rows"
done
