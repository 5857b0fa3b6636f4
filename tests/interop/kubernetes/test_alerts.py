"""The alerts and the dashboard for an archive and a fleet, in Prometheus."""

import json
import re
import unittest

from control_plane import run
from release import ALERTS, folder

NODE = '{job="cmtpd", instance="api-0", namespace="shop"}'
# Twenty minutes of a busy node, with one sample a minute.
HEALTHY = {
    "cmtpd_healthy": "1x20",
    "cmtpd_journal_writable": "1x20",
    "cmtp_door_ready": "1x20",
    "cmtpd_journal_length": "1000+600x20",
    "cmtpd_archive_lag": "50x20",
}
UNHEALTHY = {"cmtpd_healthy": "0x20", "cmtp_door_ready": "0x20"}
CREATED, SUCCEEDED = (f'kube_cronjob_{it}{{cronjob="api-maintain", namespace="shop"}}' for it in ("created", "status_last_successful_time"))


class Alerts(unittest.TestCase):
    def test_the_dashboards_queries_are_valid(self):
        panels = json.loads(ALERTS.with_name("dashboard.json").read_text())["panels"]
        queries = [target["expr"].replace("$__rate_interval", "1m") for panel in panels for target in panel["targets"]]
        rules = folder / "panels.yaml"
        rules.write_text(json.dumps({"groups": [{"name": "panels", "rules": [{"record": "panel", "expr": it} for it in queries]}]}))
        run("promtool", "check", "rules", "--lint=none", rules)

    def test_each_failure_fires_only_its_own_alerts(self):
        for name, series, minute, alerts in [
            ("a busy node", {CREATED: "0x20", SUCCEEDED: "0+60x20"}, 15, []),
            ("a short outage", {"cmtpd_archive_lag": "50x5 650 1250 1850 50x12"}, 9, []),
            ("an outage", {"cmtpd_archive_lag": "50+600x20"}, 8, ["ArchiveBehind"]),
            ("slow uploads", {"cmtpd_archive_lag": "50+300x20"}, 15, ["ArchiveBehind"]),
            ("one entry of an idle node", {"cmtpd_journal_length": "9x20", "cmtpd_archive_lag": "1x20"}, 8, ["ArchiveBehind"]),
            ("an idle node", {"cmtpd_journal_length": "9x20", "cmtpd_archive_lag": "0x20"}, 8, []),
            ("a new node", UNHEALTHY, 3, []),
            ("a node that waits", UNHEALTHY, 6, ["FleetNodeWaits"]),
            ("a full disk", UNHEALTHY | {"cmtpd_journal_writable": "0x20"}, 6, ["JournalFailing"]),
            ("no archive", UNHEALTHY | {"cmtpd_archive_lag": "_"}, 6, ["RefusesRequests", "HttpsNotReady"]),
            ("a cluster's leader", UNHEALTHY | {"cmtpd_cluster_has_leader": "1x20"}, 6, ["RefusesRequests"]),
            ("a failing listener", {"cmtp_door_ready": "0x20"}, 3, ["HttpsNotReady"]),
            ("a job that has stopped", {CREATED: "0x20", SUCCEEDED: "60x20"}, 15, ["FleetJobFailing"]),
            ("a job that never ran", {CREATED: "0x20"}, 15, ["FleetJobFailing"]),
            ("another team's job", {CREATED.replace("shop", "other"): "0x20"}, 15, []),
        ]:
            with self.subTest(name):
                samples = [{"series": it if "{" in it else it + NODE, "values": values} for it, values in (HEALTHY | series).items()]
                firing = [{"labels": f'{{alertname="Cmtpd{it}"}}', "value": 1} for it in alerts]
                query = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": f"{minute}m", "exp_samples": firing}
                file = folder / f"{re.sub('[^a-z]', '-', name)}.yaml"
                file.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [{"interval": "1m", "input_series": samples, "promql_expr_test": [query]}]}))
                run("promtool", "test", "rules", file)
