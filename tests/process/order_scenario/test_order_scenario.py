"""An order workflow uses the features together, and every report must agree with the payment service."""

import json
import os
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from benchmarks.harness.project import write_project
from node.identity.master_keys import new_key_text
from tests.process.order_scenario import workflows
from tests.process.order_scenario.shop import Shop
from tests.process.order_scenario.workflows import FEE, SHIPPING
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.nodes.partitions import create_partition
from tests.support.rigs.classified_data import flow, step
from tests.support.servers.ledger import Behaviour, ledger
from tests.waiting import eventually
from thaiyyal import ApiError

pytestmark = [pytest.mark.smoke, pytest.mark.timeout(600)]


def test_every_report_agrees_with_the_payment_service_after_each_stage(tmp_path):
    with running_shop(tmp_path, "default") as shop:
        for stage in STAGES:
            stage(shop)
            shop.compare_with_payment_service()


@pytest.mark.slow
def test_every_report_also_agrees_if_the_tenant_changes_its_partition_after_each_stage(tmp_path):
    with running_shop(tmp_path, "shop") as shop:
        create_partition(shop.nodes()[0], "second", voters=3)
        for stage in [*STAGES[:3], *MOVE_STAGES, *STAGES[3:]]:
            stage(shop)
            shop.change_partition()
            shop.compare_with_payment_service()


@contextmanager
def running_shop(directory, tenant):
    key = directory / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--allow-http", "--allow-localhost", "--master-key-file", str(key))
    with (
        ledger() as payments,
        running_cluster(directory, options=options) as cluster,
        Shop(cluster, payments, tenant) as shop,
    ):
        yield shop


def apply_the_project(shop):
    folder, here = shop.cluster.directory / "project", Path(__file__).parent
    write_project(folder, "shop", steps=[here / "steps.py"], workflows=[here / "statement.py"])
    applied = run_cli("apply", str(folder), "--tenant", shop.tenant, node=shop.nodes()[0])
    assert applied.returncode == 0, applied.stdout + applied.stderr


def open_the_shop(shop):
    admin = shop.admin
    apply_the_project(shop)
    admin.cost.set_prices(workflows.PRICES)
    admin.access.put_rules(workflows.RULES)
    admin.register_workflow(workflows.charge(shop.payments.url("pay")), workflow_id="charge")
    admin.register_workflow(workflows.order(), workflow_id="order")
    shop.webhook_path = admin.webhooks.put("orders", workflows.WEBHOOK).url
    shop.operator_token = admin.access.create_token("operator", role="operator")
    shop.operator = shop.client_with(shop.operator_token)
    shop.statement = admin.start(workflow_id="statement", inputs={"accountant": "cy@example.org"}).id


def take_orders_from_the_webhook(shop):
    for number in range(10):
        shop.order(f"small-{number}", 10 + number)
    shop.order("small-0", 10)  # The sender repeats a delivery.
    shop.wait_for(*shop.executions)
    assert shop.charged() == {f"small-{number}": 10 + number + SHIPPING for number in range(10)}


def approve_a_large_order(shop):
    id = shop.order("large", 5000)
    question = eventually(lambda: shop.operator.approvals.details(f"{id}/manager"), what="the approval")
    assert question.title == "Charge 5000 to [personal]?"
    assert "large" not in shop.charged()
    shop.operator.approvals.decide(question, "approved")
    shop.wait_for("large")
    assert shop.charged()["large"] == 5000 + SHIPPING


def move_there_and_back_while_orders_are_in_flight(shop):
    admin = shop.admin
    unapproved = shop.order("unapproved", 4000)
    shop.behaviours["in-doubt"] = Behaviour(status=504, applies_despite_error=True)
    shop.order("in-doubt", 40)
    [letter] = eventually(lambda: admin.dead_letters.list(workflow="charge")[0])
    shop.behaviours["paying"] = Behaviour(hangs=True)
    shop.order("paying", 70)
    eventually(lambda: "paying" in shop.charged())

    admin.register_workflow(flow(step("wait", "wait_signal", name="go")), workflow_id="stocktaking")
    delayed = admin.start(workflow_id="stocktaking", start_at=datetime.now(UTC) + timedelta(days=1)).id

    source = admin.tenants.get(shop.tenant).partition
    with ThreadPoolExecutor(1) as pool:
        moves = pool.submit(lambda: [shop.change_partition() for _ in range(2)])
        names = (f"moving-{number}" for number in range(50))

        def take_orders_until(condition):
            while not condition() and (name := next(names, None)):
                shop.order(name, 15)
                shop.wait_for(name)
            eventually(condition, timeout_s=120)

        take_orders_until(lambda: moves.done() or admin.tenants.get(shop.tenant).partition != source)
        # The source still has the tenant's data, and the reports for all tenants must not count it twice.
        assert (
            admin.cost.report()["total"]["meters"] == admin.cost.report(tenant=shop.tenant)["total"]["meters"]
        )
        totals = [
            shop.nodes()[0].request("GET", f"/v1/usage{query}")["total"] for query in ("", "?tenant=shop")
        ]
        assert totals[0]["attempts"] == totals[1]["attempts"]
        blockers = shop.nodes()[0].request("GET", "/v1/blockers")["blockers"]
        assert [each["waiting"] for each in blockers if each["code"] == "delayed_start"] == [1]
        admin.cancel(delayed)
        shop.payments.answer_waiting()  # The source relays the result of the payment that it is still running.
        take_orders_until(moves.done)
        moves.result()

    shop.order("small-0", 10)  # The sender repeats a delivery from before the moves.
    shop.operator.approvals.decide(f"{unapproved}/manager", "approved")
    shop.operator.dead_letters.redrive(letter.id, resend_unknown=True)
    shop.wait_for(*shop.executions)
    assert [each.body["order"] for each in shop.payments.attempts].count("paying") == 1


def find_the_operators_approvals_from_both_partitions(shop):
    def approvals(client):
        path = shop.cluster.directory / "operator.zip"
        client.subject_requests.export_login("operator", path)
        with zipfile.ZipFile(path) as archive:
            records = json.loads(archive.read("data.json"))["records"]
        path.unlink()
        return sorted(each["target"] for each in records if each["action"] == "signalExecution")

    approved = sorted(shop.executions[name] for name in ("large", "unapproved"))
    assert approvals(shop.admin) == approved
    tenant_admin = shop.client_with(shop.admin.access.create_token("tenant-admin", role="admin"))
    assert approvals(tenant_admin) == approved
    plan = shop.admin.access.plan_rules(
        'forbid (principal, action, resource) when { principal.name == "operator" };'
    )
    assert sum(each["count"] for each in plan["changes"] if each["operation"] == "signalExecution") == len(
        approved
    )


def limit_support_to_reading_orders(shop):
    support = shop.client_with(shop.admin.access.create_token("support", role="guest"))
    visible = support.list(limit=200).executions
    assert {each.id for each in visible} == set(shop.executions.values())
    assert "@example.org" not in repr([support.get(each.id).raw for each in visible])
    assert support.analytics.sql("select distinct workflow from executions").rows == [["order"]]
    with pytest.raises(ApiError) as refused:
        support.fork(shop.executions["large"], "charge")
    assert refused.value.status == 403


def roll_back_a_broken_version_and_migrate_its_orders(shop):
    admin = shop.admin
    admin.register_workflow(workflows.order(total="inputs.amount / 0"), workflow_id="order", stage=True)
    admin.releases.release("order@2", min=5)
    names = []
    while admin.releases.labels("order").running is not None:
        assert len(names) < 30, "The canary analysis has not rolled back."
        names.append(f"broken-{len(names)}")
        id = shop.order(names[-1], 20)
        eventually(lambda id=id: shop.dead_letter_of(id) or admin.get(id).finished_at)
    assert admin.releases.labels("order").release.status == "turned_back"
    broken = [id for id in map(shop.executions.get, names) if admin.get(id).workflow_version == 2]
    migration = admin.migrations.wait("order", admin.migrations.start("order", from_version=2, to=1).id)
    assert migration.moved == len(broken) >= 3
    shop.interventions.append(("migration", "order"))
    shop.wait_for(*names)


def release_a_harmless_version_whose_orders_wait_for_approval(shop):
    admin = shop.admin
    harmless = workflows.order(total=f"{SHIPPING} + inputs.amount / inputs.instalments")
    admin.register_workflow(harmless, workflow_id="order", stage=True)
    admin.releases.release("order@3", min=100)
    for number in range(4):
        shop.order(f"waiting-{number}", 2000)
    assert_version_1_has_never_failed(shop, admin.releases.labels("order").release.old)


def assert_version_1_has_never_failed(shop, old):
    """Two orders stay active during whole tenant moves, so they count as slow if a move takes long."""
    held = {"in-doubt", "paying"} & shop.executions.keys()
    assert old.bad == old.slow <= len(held), old


def approve_the_waiting_orders(shop):
    release = shop.admin.releases.labels("order").release
    eventually(lambda: seconds_since(release.started_at) > release.slow_after_s + 2)
    waiting = [name for name in shop.executions if name.startswith("waiting-")]
    for name in waiting:
        shop.operator.approvals.decide(f"{shop.executions[name]}/manager", "approved")
    shop.wait_for(*waiting)
    release = shop.admin.releases.labels("order").release
    assert (release.status, release.new.bad) == ("running", 0)
    assert_version_1_has_never_failed(shop, release.old)


def correct_orders_by_hand(shop):
    operator = shop.operator
    id = shop.order("no-instalments", 30, instalments=0)
    operator.dead_letters.resolve(eventually(lambda: shop.dead_letter_of(id)).id, 35)
    shop.interventions.append(("supplied_result", id))
    shop.totals["no-instalments"] = None  # A supplied result may be personal data, so analytics withholds it.

    shop.behaviours["gateway"] = Behaviour(status=504, applies_despite_error=True)
    shop.order("gateway", 40)
    [letter] = eventually(lambda: operator.dead_letters.list(workflow="charge")[0])
    assert (letter.in_doubt, letter.error["code"]) == (True, "http_status")
    assert "504" in letter.error["message"]
    with pytest.raises(ApiError) as refused:
        operator.dead_letters.redrive(letter.id)
    assert refused.value.code == "consent_required"
    operator.dead_letters.redrive(letter.id, resend_unknown=True)

    breakpoint = operator.breakpoints.add("order", "charge", when="inputs.order == 'raised'")
    id = shop.order("raised", 50)
    eventually(lambda: operator.breakpoints.get(breakpoint.id).paused)
    operator.breakpoints.resume(id, step="charge", input=9000)
    operator.breakpoints.remove(breakpoint.id)
    shop.interventions.append(("edited_input", id))
    shop.totals["raised"] = 50 + SHIPPING

    shop.wait_for("no-instalments", "gateway", "raised")
    charged = shop.charged()
    assert [charged["no-instalments"], charged["gateway"], charged["raised"]] == [35, 40 + SHIPPING, 9000]


def use_up_the_budget(shop):
    admin = shop.admin
    admin.cost.put_budget(shop.tenant, "month", FEE)
    eventually(lambda: admin.cost.budget(shop.tenant, "month")["state"] == "used_up")
    id = shop.order("over-budget", 60, status=202)  # The sender does not wait for the `respond` step.
    assert admin.get(id).status == "queued"
    assert "budget" in run_cli("doctor", "--json", node=shop.nodes()[0]).stdout
    shop.compare_with_payment_service()
    admin.cost.put_budget(shop.tenant, "month", 1000)
    shop.wait_for("over-budget")


def kill_the_leader_during_a_payment(shop):
    shop.behaviours["interrupted"] = Behaviour(hangs=True)
    shop.order("interrupted", 70)
    eventually(lambda: "interrupted" in shop.charged())
    leader = shop.cluster.leader()
    leader.kill()
    shop.payments.answer_all()
    shop.cluster.leader()
    shop.redrive_until_completed("interrupted")
    shop.order("after-the-kill", 80)
    shop.wait_for("after-the-kill")
    leader.start()


def back_up_and_restore(shop):
    old = shop.cluster
    backup = str(old.directory / "backup")
    former_employee = shop.admin.access.create_token("former-employee", role="operator")
    waiting = shop.order("across-the-restore", 3000)
    eventually(lambda: shop.admin.approvals.details(f"{waiting}/manager"), what="the approval")
    made = run_cli("cluster", "backup", backup, node=shop.nodes()[0])
    assert made.returncode == 0, made.stderr
    shop.admin.access.revoke_token(former_employee.id)
    old.close()

    new = Cluster(old.directory / "restored", options=old.options)
    shop.callback(new.close)
    restored = run_cli("cluster", "restore", backup, "--data-dir", str(new.directory / "v0"))
    assert restored.returncode == 0, restored.stderr
    new.add("v0")
    shop.move_to(new)
    eventually(lambda: not shop.admin.cluster.pause_status().unavailable_partitions, timeout_s=60)
    resumed = run_cli("cluster", "resume", "--yes", node=shop.nodes()[0])
    assert (resumed.returncode, waiting in resumed.stdout) == (0, True), resumed.stderr

    shop.admin.access.confirm_token(shop.operator_token.id)
    with pytest.raises(ApiError) as refused:
        shop.client_with(former_employee).list()
    assert refused.value.status == 401
    shop.client_with(shop.operator_token).approvals.decide(f"{waiting}/manager", "approved")
    shop.order("after-the-restore", 90)
    shop.wait_for("across-the-restore", "after-the-restore")
    payments = shop.admin.list(workflow="charge", limit=200).executions
    logged = [line.text for each in payments for line in shop.admin.logs(each.id)]
    assert "Booked the fee of small-0." in logged
    paid = [each.id for each in payments if each.status == "completed"]
    assert {"booked": "small-0"} in [event.value for id in paid for event in shop.admin.stream(id)]


def close_the_statement(shop):
    id, shop.statement = shop.statement, ""
    shop.admin.signal(id, "total", None)
    lines = [f"cy@example.org: {total:.0f}" for total in [0, *shop.takings]]
    assert shop.admin.wait(id, timeout_s=90).final_output == lines
    assert shop.client_with(shop.operator_token).get(id).final_output == "[personal]"
    assert shop.admin.query(id, "text") == lines
    assert shop.client_with(shop.operator_token).query(id, "text") == "[personal]"


def seconds_since(time):
    return (datetime.now(UTC) - datetime.fromisoformat(time)).total_seconds()


MOVE_STAGES = [
    move_there_and_back_while_orders_are_in_flight,
    find_the_operators_approvals_from_both_partitions,
]
STAGES = [
    open_the_shop,
    take_orders_from_the_webhook,
    approve_a_large_order,
    limit_support_to_reading_orders,
    roll_back_a_broken_version_and_migrate_its_orders,
    release_a_harmless_version_whose_orders_wait_for_approval,
    approve_the_waiting_orders,
    correct_orders_by_hand,
    use_up_the_budget,
    kill_the_leader_during_a_payment,
    back_up_and_restore,
    close_the_statement,
]
