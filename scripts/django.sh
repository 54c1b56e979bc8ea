#!/bin/sh
# Django's own test suite, from its source package, against a server: PORT [GROUP…], without groups those that use the database.
# Needs Python 3.15 or later and what mysqlclient is built with (Debian: libmariadb-dev pkg-config).
set -eu
version=5.2.20
port=$1
shift
work=${SUITES:-${TMPDIR:-/tmp}/ilmenite-suites}
mkdir -p "$work"
cd "$work"
if [ ! -d "django-$version" ]; then
    [ -d django-venv ] || python3 -m venv django-venv
    django-venv/bin/pip -q install -U pip setuptools wheel mysqlclient
    django-venv/bin/pip -q download --no-deps --no-build-isolation --no-binary django "django==$version"
    django-venv/bin/pip -q install "./django-$version.tar.gz" -r /dev/stdin <<-end
	asgiref
	jinja2
	pillow
	pyyaml
	tblib
	end
    tar xzf "django-$version.tar.gz"
fi
cat > "django-$version/tests/ilmenite.py" <<end
import os

def database(name):
    return {
        "ENGINE": "django.db.backends.mysql",
        "NAME": name,
        "USER": "root",
        "HOST": "127.0.0.1",
        "PORT": os.environ["PORT"],
        "TEST": {"CHARSET": "utf8mb4"},
    }

DATABASES = {"default": database("django"), "other": database("django_other")}
SECRET_KEY = "of tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
USE_TZ = False
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
end
[ $# -gt 0 ] || set -- \
    basic queries aggregation expressions lookup ordering transactions schema migrations indexes constraints \
    model_fields bulk_create update delete select_for_update introspection inspectdb backends get_or_create \
    many_to_many many_to_one m2m_through or_lookups dates datetimes timezones annotations aggregation_regress \
    expressions_case expressions_window db_functions custom_columns defer distinct_on_fields extra_regress \
    fixtures foreign_object generic_relations m2m_recursive model_inheritance null_queries one_to_one \
    prefetch_related raw_query select_related string_lookup unmanaged_models update_only_fields \
    force_insert_update transaction_hooks migrate_signals field_defaults db_utils db_typecasts composite_pk \
    custom_lookups custom_managers datatypes defer_regress delete_regress empty filtered_relation from_db_value \
    nested_foreign_keys queryset_pickle reserved_names save_delete_hooks select_related_regress \
    select_related_onetoone signals sessions_tests sites_tests auth_tests contenttypes_tests admin_views cache \
    postgres_tests test_runner
cd "django-$version/tests"
PORT=$port exec "$work/django-venv/bin/python" runtests.py --settings=ilmenite --noinput --parallel 1 "$@"
