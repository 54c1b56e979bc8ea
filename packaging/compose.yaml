# A trial cluster on one machine: three Ilmenite nodes, PD, three TiKV stores, and MinIO for sort files.
# ROOT_PASSWORD must be set. The ports are published on 127.0.0.1 only. See docs/install.md.
name: ilmenite

x-node: &node
  build: ..
  restart: on-failure
  stop_grace_period: 15s
  ulimits:
    nice: 20
  environment:
    ILMENITE_STORE: tikv://pd:2379
    ILMENITE_TEMP_DIR: /var/lib/ilmenite/tmp
    ILMENITE_MEMORY_LIMIT: 1GiB
    ILMENITE_ROOT_PASSWORD: ${ROOT_PASSWORD:?choose a password for root}
    AWS_ACCESS_KEY_ID: ilmenite
    AWS_SECRET_ACCESS_KEY: ${MINIO_PASSWORD:-ilmenite-trial}
  depends_on:
    node1:
      condition: service_healthy

x-tikv: &tikv
  image: pingcap/tikv:v8.5.8
  restart: on-failure
  ulimits:
    nofile: 1000000
  configs:
    - source: tikv
      target: /tikv.toml
  depends_on: [pd]

x-minio: &minio
  image: minio/minio:RELEASE.2025-09-07T16-13-09Z

services:
  node1:
    <<: *node
    command: server --advertise-address node1 --init-file /init.sql
    ports: ["127.0.0.1:4000:4000", "127.0.0.1:10080:10080"]
    configs:
      - source: init
        target: /init.sql
    depends_on:
      tikv1:
        condition: service_started
      tikv2:
        condition: service_started
      tikv3:
        condition: service_started
      bucket:
        condition: service_completed_successfully
  node2:
    <<: *node
    command: server --advertise-address node2
    ports: ["127.0.0.1:4001:4000", "127.0.0.1:10081:10080"]
  node3:
    <<: *node
    command: server --advertise-address node3
    ports: ["127.0.0.1:4002:4000", "127.0.0.1:10082:10080"]

  pd:
    image: pingcap/pd:v8.5.8
    restart: on-failure
    command: >-
      --name=pd --data-dir=/data
      --client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://pd:2379
      --peer-urls=http://0.0.0.0:2380 --advertise-peer-urls=http://pd:2380
    volumes: ["pd:/data"]
  tikv1:
    <<: *tikv
    command: >-
      --config=/tikv.toml --pd-endpoints=pd:2379 --data-dir=/data
      --addr=0.0.0.0:20160 --advertise-addr=tikv1:20160
    volumes: ["tikv1:/data"]
  tikv2:
    <<: *tikv
    command: >-
      --config=/tikv.toml --pd-endpoints=pd:2379 --data-dir=/data
      --addr=0.0.0.0:20160 --advertise-addr=tikv2:20160
    volumes: ["tikv2:/data"]
  tikv3:
    <<: *tikv
    command: >-
      --config=/tikv.toml --pd-endpoints=pd:2379 --data-dir=/data
      --addr=0.0.0.0:20160 --advertise-addr=tikv3:20160
    volumes: ["tikv3:/data"]

  minio:
    <<: *minio
    command: server /data
    environment:
      MINIO_ROOT_USER: ilmenite
      MINIO_ROOT_PASSWORD: ${MINIO_PASSWORD:-ilmenite-trial}
    healthcheck:
      test: [CMD, mc, ready, local]
      interval: 5s
    volumes: ["minio:/data"]
  bucket:
    <<: *minio
    entrypoint: mc mb --ignore-existing minio/ilmenite
    command: []
    environment:
      MC_HOST_minio: http://ilmenite:${MINIO_PASSWORD:-ilmenite-trial}@minio:9000
    depends_on:
      minio:
        condition: service_healthy

configs:
  init:
    content: |
      SET GLOBAL tidb_cloud_storage_uri = 's3://ilmenite/sort?endpoint=http://minio:9000&region=us-east-1';
  # By default, each store would size its cache and its disk reserve as if it had the machine to itself.
  tikv:
    content: |
      [storage]
      reserve-space = "256MiB"
      [storage.block-cache]
      capacity = "512MiB"

volumes:
  pd:
  tikv1:
  tikv2:
  tikv3:
  minio:
