"""Runs the commands, environments and certificates of the deployment files as real processes.

No container is started. Each process gets a loopback address and the deployment's DNS names, and
its mount points are replaced by folders.
"""

import json
import os
import re
import shlex
import shutil
import socket
import ssl
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest
import yaml

import quorate.sync
from quorate.core.wire.port_allocator import free_addresses, free_ports
from quorate.hosts.settings.config import make_settings
from tests.live.examples_support import EXAMPLES, MAX_WAIT_S, running, wait_for
from tests.live.measure_failover import call
from tests.tidy.source import ROOT

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(sys.platform != "linux", reason="needs all of 127.0.0.0/8"),
]

NAMESPACE = "shop"
CLIENT = """
import sys, quorate.sync
with quorate.sync.connect(sys.argv[1], token=open("cli/application.token").read(), ca="cli/ca.pem",
                          timeout=120) as client:
    client.kv.put("before", 1)
    print(flush=True)
    input()
    client.kv.put("after", 1)
"""


def load(name):
    return list(yaml.safe_load_all((EXAMPLES / name).read_text()))


def compose(host, embedded):
    """Return a host's command, environment, key folder, DNS names and probes."""
    services = load("operate/compose.yaml")[0]["services"]
    service = services[host]
    if embedded:
        service |= load("embed/compose.override.yaml")[0]["services"][host]
    [volume] = [mount.split(":")[0] for mount in service["volumes"] if ":/keys" in mount]
    keys = dict(mount.split(":")[:2] for mount in services["keys"]["volumes"])[volume]
    command, probe = service["entrypoint"] + service["command"], service["healthcheck"]["test"]
    return command, service.get("environment", {}), Path(keys).name, [host], [probe]


def kubernetes(host, embedded):
    """The same for a pod."""
    sets = {item["metadata"]["name"]: item for item in load("operate/kubernetes.yaml")[-1]["items"]}
    spec = sets[f"quorate-{host}"]["spec"]
    pod = spec["template"]
    [container], [volume] = pod["spec"]["containers"], pod["spec"]["volumes"]
    if embedded:
        patch = yaml.safe_load(load("embed/kustomization.yaml")[0]["patches"][0]["patch"])
        [changes] = patch["spec"]["template"]["spec"]["containers"]
        container |= changes | {"env": changes["env"] + container["env"]}
    fields = {
        "metadata.namespace": NAMESPACE,
        "metadata.labels['host']": pod["metadata"]["labels"]["host"],
    }
    env = {}

    def expand(text):
        return re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], text)

    for entry in container["env"]:
        value = entry.get("value") or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
        env[entry["name"]] = expand(value)
    command = container.get("command", ["quorate"]) + list(map(expand, container["args"]))
    peers = spec["serviceName"]
    names = [f"quorate-{host}-0.{peers}.{NAMESPACE}.svc", peers, f"quorate.{NAMESPACE}.svc"]
    probes = [value for name, value in container.items() if name.endswith("Probe")]
    return command, env, volume["secret"]["secretName"].removeprefix("quorate-"), names, probes


def https_get(ip, name, path, ca, token=""):
    """Return the body, or None unless the status is 200."""
    context = ssl.create_default_context(cafile=ca)
    with suppress(ConnectionError), closing(HTTPConnection(ip, 7501, MAX_WAIT_S)) as connection:
        connection.connect()
        connection.sock = context.wrap_socket(connection.sock, server_hostname=name)
        connection.request("GET", path, headers={"Authorization": f"Bearer {token}"})
        answer = connection.getresponse()
        body = answer.read().decode()
        return body if answer.status == 200 else None


class Deployment(ExitStack):
    def __init__(self, folder, platform, embedded):
        super().__init__()
        self.folder, self.hosts = folder, {host: platform(host, embedded) for host in "abc"}
        subnet = "127.{}.{}".format(*divmod(free_ports(1)[0], 256))  # no other test has it
        self.ips = {host: f"{subnet}.{number}" for number, host in enumerate("abc", 1)}
        self.dns = {}
        for host, (_, _, _, names, _) in self.hosts.items():
            for name in names:
                self.dns.setdefault(name, []).append(self.ips[host])

    def env(self, host="a", **variables):
        own = {name: [self.ips[host]] for name in ("0.0.0.0", "127.0.0.1")}
        return {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": f"{ROOT}:{Path(__file__).with_name('container_network')}",
            "TEST_DNS": json.dumps(self.dns | own),
            **variables,
        }

    def mounted(self, host, text):
        keys, data = self.folder / self.hosts[host][2], self.folder / f"data-{host}"
        mounts = {"/keys": keys, "/data": data, "/app": EXAMPLES / "embed"}
        return re.sub(rf"({'|'.join(mounts)})\b", lambda match: str(mounts[match[0]]), text)

    def succeeds(self, line, host="a", **variables):
        env = self.env(host, **variables)
        return subprocess.call(line, shell=True, cwd=self.folder, env=env) == 0

    def start(self, host):
        (program, *args), env, *_ = self.hosts[host]
        words = {"python": [], "quorate": ["-m", "quorate"]}[program]
        words += [self.mounted(host, word) for word in args]
        env = {name: self.mounted(host, value) for name, value in env.items()}
        return self.enter_context(running(self.folder, *words, **self.env(host, **env)))

    def passes(self, host, probe):
        if isinstance(probe, str):
            return self.succeeds(self.mounted(host, probe), host)
        if get := probe["httpGet"]:
            assert (get["scheme"], get["port"]) == ("HTTPS", "admin")
            return https_get(self.ips[host], "quorate", get["path"], self.folder / "cli/ca.pem")
        with socket.socket() as sock:
            return sock.connect_ex((self.ips[host], probe["tcpSocket"]["port"])) == 0

    def check_scraping(self):
        text = (EXAMPLES / "operate/prometheus.yml").read_text()
        config = yaml.safe_load(text.replace("/keys", str(self.folder / "prometheus")))
        [job] = config["scrape_configs"]
        tls = job["tls_config"]
        token = Path(job["authorization"]["credentials_file"]).read_text().strip()
        for ip in self.ips.values():
            assert "quorate_" in https_get(
                ip, tls["server_name"], "/metrics", tls["ca_file"], token
            )
        if not shutil.which("prometheus"):
            return
        config["global"]["scrape_interval"] = "3s"
        [targets] = job["static_configs"]
        targets["targets"] = [self.ips[target[0]] + target[1:] for target in targets["targets"]]
        (self.folder / "prometheus.yml").write_text(yaml.dump(config))
        shutil.copy(EXAMPLES / "operate/alerts.yml", self.folder)
        [web] = free_addresses(1)
        server = subprocess.Popen(["prometheus", f"--web.listen-address={web}"], cwd=self.folder)
        self.callback(self.enter_context(server).kill)
        query = "/api/v1/query?query=sum(quorate_has_leader)"
        wait_for(lambda: "'3'" in str(call(web, query)), "scrape of three hosts")


@pytest.mark.heavy_combinations
@pytest.mark.parametrize("embedded", [False, True], ids=["host", "service"])
@pytest.mark.parametrize("platform", [compose, kubernetes])
def test_a_deployment_serves_under_its_own_names(tmp_path, platform, embedded):
    with Deployment(tmp_path, platform, embedded) as cluster:
        script = shlex.join(["sh", str(EXAMPLES / "operate/keys.sh")])
        assert cluster.succeeds(script, NAMESPACE=NAMESPACE if platform is kubernetes else "")
        processes = {host: cluster.start(host) for host in cluster.hosts}
        for host, (_, _, keys, names, probes) in cluster.hosts.items():
            private = [file.read_text() for file in (tmp_path / keys).glob("*.key")]
            assert private == [(tmp_path / f"certs/{host}.key").read_text()]
            ip, ca = cluster.ips[host], tmp_path / "cli/ca.pem"
            for name in {*names, "localhost"} - {"quorate-peers"}:
                wait_for(partial(https_get, ip, name, "/readyz", ca), name)
            for probe in probes:
                wait_for(partial(cluster.passes, host, probe), probe)
            if embedded:
                wait_for(partial(call, f"{ip}:8080", "/report"), "report")
        cluster.check_scraping()

        # A client that knows only host a must accept the others under their advertised names.
        admin = f"{cluster.hosts['a'][3][0]}:7501"
        check = "QUORATE_TOKEN=$(cat cli/read.token) quorate member ok-to-stop a --wait 300"
        assert cluster.succeeds(check, QUORATE_ADMIN=admin, QUORATE_CA="cli/ca.pem")
        words, pipe = [sys.executable, "-c", CLIENT, admin], subprocess.PIPE
        client = subprocess.Popen(words, cwd=tmp_path, env=cluster.env(), stdin=pipe, stdout=pipe)
        with client:
            client.stdout.readline()
            processes["a"].terminate()
            assert processes["a"].wait(MAX_WAIT_S) == 0
            client.communicate(b"\n")
        assert client.returncode == 0


def test_the_manifest_protects_the_majority_and_the_graceful_stop():
    *_, budget, sets = load("operate/kubernetes.yaml")
    assert "maxUnavailable" not in budget["spec"]
    assert budget["spec"]["minAvailable"] == len(sets["items"]) - 1
    settings = make_settings({})
    stop_s = settings.client_grace_s + settings.drain_timeout_s + settings.stop_timeout_s
    for item in sets["items"]:
        pod = item["spec"]["template"]["spec"]
        program, delay_s = pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]
        assert program == "sleep"
        assert pod["terminationGracePeriodSeconds"] > int(delay_s) + stop_s


KUBECTL = """#!/bin/sh
# Stands in for kubectl. The volume of host X is the folder data-X.
shift 2
echo "$1" >> kubectl.log
case $1 in
create) cat > pod.yaml ;;
exec)
    volume=$PWD/data-$(sed -n 's/.*claimName: data-quorate-\\(.*\\)-0.*/\\1/p' pod.yaml)
    sh -ec "$(echo "$7" | sed "s|/data|$volume|; s|sync -f .||")" ;;
esac
"""


def test_restored_volumes_start_as_a_cluster(tmp_path):
    with quorate.sync.Host.open(tmp_path / "lost", timeout_s=120) as host:
        host.kv.put("restored-key", 1)
        host.backup(tmp_path / "shop.backup")
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/kubectl").write_text(KUBECTL)
    (tmp_path / "bin/kubectl").chmod(0o700)
    for folder in ("data-a/host/former", "data-b", "data-c"):
        (tmp_path / folder).mkdir(parents=True)
    with Deployment(tmp_path, kubernetes, embedded=False) as cluster:
        variables = {"NAMESPACE": NAMESPACE, "PATH": f"{tmp_path}/bin:{cluster.env()['PATH']}"}
        restore = shlex.join(["sh", str(EXAMPLES / "operate/restore.sh")])
        assert not cluster.succeeds(f"{restore} bin/kubectl", **variables)
        assert not (tmp_path / "kubectl.log").exists(), "a damaged backup stops no host"
        assert cluster.succeeds(f"{restore} shop.backup", **variables)
        assert yaml.safe_load((tmp_path / "pod.yaml").read_text())["kind"] == "Pod"
        assert list(tmp_path.glob("data-a/before-restore-*/former"))

        assert cluster.succeeds(shlex.join(["sh", str(EXAMPLES / "operate/keys.sh")]), **variables)
        for host in cluster.hosts:
            cluster.start(host)
        ca, token = tmp_path / "cli/ca.pem", (tmp_path / "cli/read.token").read_text().strip()
        for ip in cluster.ips.values():
            wait_for(partial(https_get, ip, "quorate", "/v1/kv/restored-key", ca, token), "the key")
