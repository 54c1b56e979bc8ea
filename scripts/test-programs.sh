# shellcheck shell=bash
# Installs the programs that the ignored tests need, and exports their paths. Source it from the root of the
# repository with `set -e`, so that a program that cannot be installed is an error. It needs micromamba, and
# root on Debian or Ubuntu unless the other programs are in PATH.

PATH=$PATH:/usr/sbin
packages=()
for entry in chromium:chromium curl:curl haproxy:haproxy mariadb:mariadb-client \
    mariadbd:mariadb-server npm:npm prlimit:util-linux sysbench:sysbench; do
    command -v "${entry%:*}" >/dev/null || packages+=("${entry#*:}")
done
if ((${#packages[@]} > 0)); then
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}"
fi

ILMENITE_AXE=${ILMENITE_AXE:-$(scripts/axe)}
ILMENITE_MINIO=${ILMENITE_MINIO:-$(scripts/minio)}
ILMENITE_MYSQLD=${ILMENITE_MYSQLD:-$(scripts/mysqld)}
export ILMENITE_AXE ILMENITE_MINIO ILMENITE_MYSQLD
