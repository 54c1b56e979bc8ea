#!/bin/sh
# Object-relational mappers of Node with what they do by default, against a server: PORT. Needs Node 26 or later.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
work=${SUITES:-${TMPDIR:-/tmp}/ilmenite-suites}/mappers
mkdir -p "$work"
cp "$here/mappers.js" "$work"
cd "$work"
[ -d node_modules ] || npm install --silent --no-audit --no-fund \
    mysql2@3.23 sequelize@6.37 knex@3.1 typeorm@1.0 reflect-metadata@0.2
PORT=$1 exec node mappers.js
