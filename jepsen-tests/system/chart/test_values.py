"""Lints the chart with each kind of values, and checks its refusals. Needs no cluster."""

from __future__ import annotations

import re

import pytest
from rig import TOP, Ended, Rig, tools

CHART = TOP / "kv-server/chart"
BUCKET = "backup.to=s3://bucket/kv,backup.keySecret=backups"
# Values, and a text in their manifests.
ACCEPTED = [
    ("replicas=15", "replicas: 15"),
    ("tls.mode=certManager", "selfSigned: {}"),
    ("tls.mode=certManager,tls.issuerRef.name=ours", 'issuerRef: {"name":"ours"}'),
    ("tls.mode=none,tls.clientAuth=false", "KV_HTTP_INSECURE"),
    ("monitoring.serviceMonitor=true,monitoring.labels.release=stack", "release: stack"),
    ("monitoring.serviceMonitor=true,monitoring.rules=true", 'up{job="kv-etcd/default/kv"}'),
    ("spread.nodes=required,spread.zones=required", "DoNotSchedule"),
    ("restore.enabled=true,restore.fromClaim=data-old-1", "[recover, /survivor,"),
    ("restore.enabled=true,restore.skipHashCheck=true", '[restore, "-", --skip-hash-check, --id,'),
    ("ipv6=true,settings.max_request_bytes=2000000", '"2000000"'),
    (f"{BUCKET},backup.credentialsSecret=s3,settings.backup_every=5s", 'value: "/backup-credentials/credentials"'),
    (
        f"{BUCKET},serviceAccountName=role,backup.caSecret=ca,restore.enabled=true,restore.until=6221841362700",
        "--until=6221841362700",
    ),
    (
        f"{BUCKET},serviceAccountName=role,restore.enabled=true,restore.until=latest,restore.cluster=e967",
        "--cluster=e967",
    ),
    (
        f"{BUCKET},serviceAccountName=role,restore.enabled=true,restore.until=latest,restore.cluster=e967-1-fork-0a",
        "--cluster=e967-1-fork-0a",
    ),
    ("backup.claim=shared,backup.keySecret=backups", 'claimName: "shared"'),
    ("settings.strict_auth=false", "name: KV_STRICT_AUTH"),
    ("networkPolicy.enabled=true", "{port: 7301, protocol: UDP}"),
    ("networkPolicy.enabled=true,networkPolicy.clientsFrom[0].podSelector.matchLabels.app=mine", "app: mine"),
    ("quotas.app/.keys=5000000,podAnnotations.mesh=none", "keys = 5000000"),
    # As after `helm upgrade --reuse-values` of a release that is older than these values.
    ("backup=null,serviceAccountName=null,restore.until=null,networkPolicy=null,extraEnv=null", "kind: StatefulSet"),
]
# Values, and a text in their refusal.
REFUSED = [
    ("image.repository=", "image.repository is required"),
    ("image.repository=host:5000/kv:1", "must not have a tag"),
    ("replicas=0", "replicas"),
    ("replicas=16", "replicas"),
    ("replicaCount=5", "replicaCount"),
    ("storage.size=10", "size"),
    ("fullnameOverride=my.store", "must begin with a letter"),
    ("tls.mode=existing", "needs tls.existingSecret"),
    ("tls.existingSecret=mine", "needs tls.mode=existing"),
    ("tls.mode=none", "set tls.clientAuth=false"),
    ("monitoring.rules=true", "needs monitoring.serviceMonitor"),
    ("backup.to=/backups", "for a directory, set backup.claim"),
    ("backup.to=s3://bucket", "need backup.keySecret"),
    ("backup.claim=shared,backup.keySecret=kv-key", "the cluster's key"),
    (BUCKET, "needs backup.credentialsSecret"),
    ("restore.cluster=e967", "restore.cluster needs restore.until"),
    ("restore.until=latest", "restore.until needs backup.to"),
    ("settings.backup_keep=7d", "settings.backup_keep needs backup.to"),
    ("extraEnv[0].name=KV_DATA", "extraEnv cannot have KV_DATA"),
    ("settings.quota_file=/quotas", "the value `quotas`"),
    ("quotas.app/.key=5", "key"),
    ("quotas.app/.bytes=much", "bytes"),
    ("settings.members=x", "settings.members cannot be set"),
    ("settings.histroy_size=1GiB", "settings.histroy_size is not a setting"),
]


def helm(rig: Rig, command: str, values: str, code: int = 0) -> Ended:
    arguments = [*command.split(), CHART, "--set", f"image.repository=kv,{values}"]
    return rig.run(tools.helm(), *arguments, code=code, env={"KUBECONFIG": "/dev/null"})


@pytest.mark.parametrize(("values", "text"), ACCEPTED)
def test_good_values_are_rendered(rig: Rig, values: str, text: str) -> None:
    helm(rig, "lint --strict", values)
    assert text in helm(rig, "template kv", values).stdout


@pytest.mark.parametrize(("values", "text"), REFUSED)
def test_bad_values_are_refused(rig: Rig, values: str, text: str) -> None:
    assert text in helm(rig, "template kv", values, code=1).output


@pytest.mark.parametrize("template", ["statefulset", "resize", "restore"])
def test_each_pod_has_the_users_labels_annotations_and_variables(rig: Rig, template: str) -> None:
    values = "restore.enabled=true,podLabels.team=db,podAnnotations.mesh=none,extraEnv[0].name=TZ"
    manifests = helm(rig, f"template kv --show-only templates/{template}.yaml", values)
    manifests.expect(says="team: db").expect(says="mesh: none").expect(says="- name: TZ")


def test_new_quotas_restart_the_members(rig: Rig) -> None:
    command = "template kv --show-only templates/statefulset.yaml"
    assert helm(rig, command, "quotas.app/.keys=5").stdout != helm(rig, command, "quotas.app/.keys=6").stdout


def test_the_chart_knows_each_setting() -> None:
    settings = re.findall(r"^\| `([a-z0-9_]*)` \|", (TOP / "docs/reference/settings.md").read_text(), re.MULTILINE)
    checks = (CHART / "templates/_checks.tpl").read_text()
    assert settings
    assert [setting for setting in settings if f'"{setting}"' not in checks] == []


def test_the_chart_has_a_copy_of_the_alerts() -> None:
    # A link would make helm print a warning with each command, and would break a copy of the chart's folder.
    assert (CHART / "files/alerts.yml").read_bytes() == (TOP / "kv-server/monitoring/alerts.yml").read_bytes()


def test_manifests_with_own_secrets_never_change(rig: Rig) -> None:
    # Tools without `lookup` render the chart again and again.
    values = "key.existingSecret=mine,tls.mode=certManager"
    assert helm(rig, "template kv", values).stdout == helm(rig, "template kv", values).stdout
