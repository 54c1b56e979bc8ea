#!/bin/sh
# The suites of PyMySQL, mysqlclient and go-sql-driver, from their source packages, against a server: PORT [pymysql | mysqlclient | go]…
# Needs Python 3.15 or later; mysqlclient a C compiler and the client library of MySQL or MariaDB; go-sql-driver Go.
set -eu
port=$1
shift
[ $# -gt 0 ] || set -- pymysql mysqlclient go
work=${SUITES:-${TMPDIR:-/tmp}/ilmenite-suites}
mkdir -p "$work"
cd "$work"
[ -d drivers-venv ] || python3 -m venv drivers-venv
bin=$work/drivers-venv/bin

# Later packages of PyMySQL come without their tests.
pymysql=PyMySQL-0.10.1
mysqlclient=mysqlclient-2.2.4
go=github.com/go-sql-driver/mysql@v1.8.1

databases() {
    "$bin/python" - "$port" "$@" <<'end'
import sys
import pymysql

cursor = pymysql.connect(host="127.0.0.1", port=int(sys.argv[1]), user="root").cursor()
cursor.execute("SET GLOBAL local_infile = 1")
for name in sys.argv[2:]:
    cursor.execute(f"DROP DATABASE IF EXISTS {name}")
    cursor.execute(f"CREATE DATABASE {name} CHARACTER SET utf8mb4")
end
}

[ -e drivers-venv/ready ] || {
    "$bin/pip" -q install setuptools wheel pytest pymysql
    touch drivers-venv/ready
}
failed=0
for suite; do
    databases test1 test2 gotest
    case $suite in
    pymysql)
        [ -d "$pymysql" ] || {
            "$bin/pip" -q download --no-deps --no-build-isolation --no-binary :all: PyMySQL==0.10.1
            tar xzf "$pymysql.tar.gz"
        }
        one="\"host\": \"127.0.0.1\", \"port\": $port, \"user\": \"root\", \"passwd\": \"\""
        echo "[{$one, \"db\": \"test1\", \"use_unicode\": true, \"local_infile\": true}, {$one, \"db\": \"test2\"}]" \
            > "$pymysql/pymysql/tests/databases.json"
        # The package lacks the file that two tests load.
        tests=pymysql/tests/test_load_local.py::TestLoadLocal::test
        (cd "$pymysql" && "$bin/python" -m pytest -q -p no:cacheprovider --tb=short pymysql/tests \
            --deselect "${tests}_load_file" --deselect "${tests}_unbuffered_load_file") || failed=1
        ;;
    mysqlclient)
        [ -d "$mysqlclient" ] || {
            "$bin/pip" -q download --no-deps --no-build-isolation --no-binary :all: mysqlclient==2.2.4
            tar xzf "$mysqlclient.tar.gz"
            "$bin/pip" -q install --no-build-isolation "./$mysqlclient"
        }
        printf '[MySQLdb-tests]\nhost = 127.0.0.1\nport = %s\nuser = root\ndatabase = test1\ndefault-character-set = utf8mb4\n' \
            "$port" > "$mysqlclient/tests/default.cnf"
        (cd "$mysqlclient/tests" && "$bin/python" -m pytest -q -p no:cacheprovider --tb=short .) || failed=1
        ;;
    go)
        [ -d go-sql-driver ] || {
            mkdir go-module
            (cd go-module && go mod init suite && go mod download "$go")
            cp -r "$(go env GOMODCACHE)/$go" go-sql-driver
            chmod -R u+w go-sql-driver
        }
        # One test wants a host of the internet that does not answer.
        (cd go-sql-driver && MYSQL_TEST_ADDR="127.0.0.1:$port" go test -count=1 -skip TestConnectorReturnsTimeout ./...) || failed=1
        ;;
    esac
done
exit $failed
