"""Runs the `console` blocks of the guides on real nodes, and compares their output."""

import json
import os
import re
from contextlib import closing
from functools import partial

import confluent_kafka
import pytest
from support.manual import PAGES, Page, settings_of
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.waiting import wait_until

import millstream

pytestmark = pytest.mark.exhaustive


def guide(name, directory, cluster, places=None):
    return Page(f"../guides/{name}", directory, cluster.bootstrap, places)


def test_command_line_guide_shows_the_real_output(tmp_path):
    with millstream.Cluster() as cluster, guide("command-line.md", tmp_path, cluster) as page:
        page.run_through("--from-beginning")


def test_duckdb_turns_csv_into_keyed_records_and_a_topic_into_parquet(tmp_path):
    (tmp_path / "sales.csv").write_text('id,item,total\n7,"Tea, ""green""\nloose",2.5\n8,Café,\n', encoding="utf-8")
    rows = [{"id": 7, "item": 'Tea, "green"\nloose', "total": 2.5}, {"id": 8, "item": "Café", "total": None}]
    with millstream.Cluster() as cluster:
        page = guide("command-line.md", tmp_path, cluster)
        [lines] = [block for block in page.blocks("sh") if "duckdb" in block]

        page.shell(lines).check_returncode()

        assert {each.key: json.loads(each.value) for each in cluster.records("sales")} == {b"7": rows[0], b"8": rows[1]}
    assert json.loads(page.shell("""duckdb -json -c "FROM 'sales.parquet' ORDER BY id" """).stdout) == rows


def test_setup_guide_shows_the_real_output(tmp_path):
    with millstream.Cluster() as cluster, guide("setup-file.md", tmp_path, cluster) as page:
        (tmp_path / "setup.yaml").write_text(page.blocks("yaml")[0])
        page.run_through("apply")
        assert [record.value for record in cluster.records("orders")] == [b"one coffee"]
        page.run_through("apply exported.yaml")


def test_sites_guide_takes_a_shop_from_its_enrolment_to_its_closing(tmp_path):
    port, registry_port, shop_registry_port = free_ports(3)
    places = {"DNS:centre.example.org": "IP:127.0.0.1", "centre.example.org": "127.0.0.1", "0.0.0.0": "127.0.0.1"}
    places |= {"9093": port, "8081": registry_port, "centre-data": tmp_path / "centre" / "data"}
    page = Page("../guides/sites.md", tmp_path, "", places)
    of_centre, of_admin, of_registry = map(page.localized, page.blocks("properties"))
    enrolment, of_site, registry_line = map(page.localized, page.blocks("yaml"))
    for name, text in {"admin.properties": of_admin, "shop-17.yaml": enrolment, "site.yaml": of_site}.items():
        (tmp_path / name).write_text(text)
    settings = settings_of(of_centre + of_registry)
    settings |= {name: str(tmp_path / value) for name, value in settings.items() if name.endswith(".location")}
    centre = BrokerProcess(tmp_path / "centre", settings)
    shop = BrokerProcess(tmp_path / "shop", {"setup.file": str(tmp_path / "site.yaml")})
    shop.environment = {**os.environ, "SHOP_PASSWORD": "PASSWORD_OF_SHOP_17"}
    at_centre = partial(page.use, f"127.0.0.1:{port}", MILLSTREAM_COMMAND_CONFIG="admin.properties")
    in_shop = partial(
        page.use,
        shop.bootstrap,
        MILLSTREAM_COMMAND_CONFIG="",
        MILLSTREAM_SCHEMA_REGISTRY=f"http://127.0.0.1:{shop_registry_port}",
    )

    page.run_through("users set admin")
    with centre, page:
        page.run_through("apply")
        centre.stop()
        with shop:
            page.use(shop.bootstrap, MILLSTREAM_COMMAND_CONFIG="")
            page.run_through("produce readings")
            centre.start()
            for words in ("consume prices", "mirrors list", "cluster health"):
                page.repeat(words)
            at_centre()
            page.repeat("consume readings")
            page.repeat("mirrors list")
            page.run_through("acls create")
            shop.stop()
            (tmp_path / "site.yaml").write_text(f"{of_site}    {registry_line}")
            shop.settings |= {"schema.registry.enable": "true", "schema.registry.port": str(shop_registry_port)}
            shop.start()
            in_shop()
            page.repeat("schemas list")
            page.repeat("mirrors sync")
        at_centre()
        page.run_through("remove-site")
        assert "shop-17" not in page.shell("millstream acls list; millstream users list; millstream topics list").stdout
    assert f"{shop.bootstrap} " not in "".join(re.findall("WARN.*", shop.log_path.read_text()))


def test_queue_guide_shows_the_real_output(tmp_path):
    with millstream.Cluster() as cluster, guide("queues.md", tmp_path, cluster) as page:
        (tmp_path / "queue.yaml").write_text(page.blocks("yaml")[0])
        page.shell("millstream apply queue.yaml").check_returncode()
        page.run_through("reset-offsets")
        page.repeat("groups describe")
        page.run_through("resume")
        reject_a_photo(cluster)
        page.run_through("redrive")
        assert [record.value for record in cluster.records("photos")] == [b"beach.jpg"] * 2


def reject_a_photo(cluster):
    settings = {"group.id": "thumbnails", "share.acknowledgement.mode": "explicit"}
    with closing(confluent_kafka.ShareConsumer({"bootstrap.servers": cluster.bootstrap, **settings})) as worker:
        worker.subscribe(["photos"])
        [photo] = wait_until(lambda: list(worker.poll(1.0)))
        worker.acknowledge(photo, confluent_kafka.AcknowledgeType.REJECT)
        worker.commit_sync()
        wait_until(lambda: cluster.records("dlq.photos"))


def test_registry_guide_shows_the_real_output(tmp_path):
    with (
        millstream.Cluster(settings={"schema.registry.enable": True}) as cluster,
        guide("schema-registry.md", tmp_path, cluster, {"http://127.0.0.1:8081": cluster.schema_registry}) as page,
    ):
        (tmp_path / "order.avsc").write_text(page.blocks("json")[0])
        page.run_through("schemas delete")


def test_tiered_storage_guide_shows_the_real_output(tmp_path):
    text = (PAGES / "../guides/tiered-storage.md").read_text(encoding="utf-8").replace("/tmp/tiered", str(tmp_path))
    with (
        millstream.Cluster(settings=dict(re.findall(r"--set (\S+?)=(\S+)", text.split("```")[1]))) as cluster,
        guide("tiered-storage.md", tmp_path, cluster) as page,
    ):
        page.run_through("produce")
        first_segment = cluster.directory / "node-1" / "data" / "readings-0" / f"{0:020}.log"
        wait_until(lambda: any((tmp_path / "old-records").rglob("*.log")) and not first_segment.exists())
        page.repeat("describe")
        assert page.run_through("consume") == "1\n"


def test_guide_on_moving_from_kafka_shows_the_real_output(tmp_path):
    settings = {"schema.registry.enable": True}
    with millstream.Cluster(settings=settings) as source, millstream.Cluster(settings=settings) as cluster:
        for topic in ("orders", "payments"):
            source.produce(topic, ["coffee", "tea"])
        places = {"kafka:9092": source.bootstrap, "http://kafka:8081": source.schema_registry}
        with guide("moving-from-kafka.md", tmp_path, cluster, places) as page:
            page.run_through("create main")
            page.repeat("status")
            page.run_through("--to ")
