#!/bin/sh
# SQLAlchemy's own suite for its dialects, from its source package, against a server: PORT [TEST…]. Needs Python 3.15 or later.
set -eu
version=2.1.10
port=$1
shift
work=${SUITES:-${TMPDIR:-/tmp}/ilmenite-suites}
mkdir -p "$work"
cd "$work"
export DISABLE_SQLALCHEMY_CEXT=1
[ -d sqlalchemy-venv ] || python3 -m venv sqlalchemy-venv
bin=$work/sqlalchemy-venv/bin
if [ ! -d "sqlalchemy-$version" ]; then
    "$bin/pip" -q install -U pip setuptools wheel pytest greenlet typing_extensions pymysql
    "$bin/pip" -q download --no-deps --no-build-isolation --no-binary sqlalchemy "sqlalchemy==$version"
    tar xzf "sqlalchemy-$version.tar.gz"
fi
"$bin/python" - "$port" <<'end'
import sys
import pymysql

cursor = pymysql.connect(host="127.0.0.1", port=int(sys.argv[1]), user="root").cursor()
for name in "sqlalchemy", "test_schema":
    cursor.execute(f"DROP DATABASE IF EXISTS {name}")
    cursor.execute(f"CREATE DATABASE {name} CHARACTER SET utf8mb4")
end
[ $# -gt 0 ] || set -- test/dialect/test_suite.py test/dialect/mysql
cd "sqlalchemy-$version"
# One file or directory at a time: what one leaves behind after a failure is found by no other.
failed=0
for tests; do
    "$bin/python" -m pytest -q -p no:logging -p no:cacheprovider --tb=short --maxfail=1000 "$tests" \
        --dburi "mysql+pymysql://root@127.0.0.1:$port/sqlalchemy?charset=utf8mb4" || failed=1
done
exit $failed
