"""Tests compliance reports of a simulated quarter on a real node: their findings, their files and the command."""

from __future__ import annotations

import csv
import html
import io
import json
import os
import re
import shutil
import subprocess
import unicodedata
import zipfile
from datetime import timedelta
from pathlib import Path

import jsonschema
import msgspec
import pytest

from node.features.audit.compliance.checks import CHECKS
from node.features.audit.compliance.processing_record import describe_readers
from node.features.audit.compliance.report import ComplianceReport
from node.features.audit.compliance.standards import STANDARDS
from tests.features.audit.compliance.quarter import DAYS, HOSTILE, plain
from tests.support.rigs.classified_data import Refused
from tests.transcripts import transcribed

pytestmark = [pytest.mark.shard("audit"), pytest.mark.timeout(180)]

TRESTLE = Path(__file__).resolve().parents[4] / "build/tools/trestle/bin/python"
OFFICE = shutil.which("soffice")
SOAK = bool(os.environ.get("THAIYYAL_SOAK"))


def exceptions(report):
    return {
        check["id"]: [each["record"] for each in check["exceptions"]]
        for check in report["checks"]
        if check["result"] == "exceptions"
    }


def period_options(quarter):
    return f"--since {quarter.first} --before {quarter.last + timedelta(days=1)}"


@pytest.fixture
def write(quarter, command, tmp_path, monkeypatch):
    """Return a function that writes a report and returns its folder."""
    monkeypatch.setenv("THAIYYAL_NODE", quarter.node.address)

    def written(standard, name="q"):
        command(f"audit compliance report {standard} {period_options(quarter)} --output {tmp_path / name}")
        return tmp_path / name

    return written


def rows_of(file):
    with file.open(encoding="utf-8-sig", newline="") as text:
        return list(csv.DictReader(text))


def test_each_report_names_exactly_the_exceptions_that_were_put_into_the_quarter(quarter):
    components = quarter.root.get("/v1/openapi.json")["components"]
    for standard in STANDARDS:
        report = quarter.report(standard)
        spoken = {check.id for check in CHECKS if standard in check.controls}
        assert exceptions(report) == {id: records for id, records in quarter.put.items() if id in spoken}
        assert report["coverage"]["text"] == transcribed()
        jsonschema.validate(report, {"$ref": "#/components/schemas/Report", "components": components})


def test_a_period_includes_its_first_and_last_day_and_no_others(quarter):
    def skips(first, last):
        days = (quarter.first + timedelta(days=each) for each in (first, last))
        return exceptions(quarter.report("soc2", *days)).get("skips-agreed")

    assert [skips(20, 20), skips(0, 19), skips(21, 30)] == [quarter.put["skips-agreed"], None, None]


def test_a_period_gives_the_same_bytes_though_the_state_has_changed(quarter, write):
    first = write("gdpr", "first")
    quarter.root.send("DELETE", f"/v1/access/tokens/{quarter.idle['id']}")
    quarter.root.send("DELETE", "/v1/workflows/leaky")
    quarter.on(DAYS + 30)
    second = write("gdpr", "second")
    differing = [
        each.name for each in first.iterdir() if each.read_bytes() != (second / each.name).read_bytes()
    ]
    assert differing == ["seal.json"]
    later = exceptions(quarter.report("gdpr", last=quarter.last + timedelta(days=1)))
    assert "recipients-named" not in later


def test_the_first_line_says_where_the_log_does_not_cover_the_period(quarter):
    young = quarter.report("soc2", first=quarter.first - timedelta(days=1000))["coverage"]
    assert young["text"] == transcribed()
    going_on = quarter.report("soc2", last="2999-12-31")
    assert going_on["coverage"]["text"] == transcribed()
    assert going_on["notes"][1] == transcribed()
    for day in ("2001-01-01", "2999-01-01"):
        report = quarter.report("soc2", day, day)
        assert not report["coverage"]["is_whole"]
        assert {check["result"] for check in report["checks"]} == {"not_ours"}


def test_the_record_of_processing_traces_each_data_class(quarter, write):
    rows = {(row["workflow"], row["class"]): row for row in rows_of(write("gdpr") / "processing.csv")}
    card, mail = rows["refund", "payment"], rows["refund", "personal"]
    assert (card["goes_to"], mail["goes_to"]) == ("bank.example", "workflow letter")
    assert (card["seen_by"], mail["seen_by"]) == ("role admin | group billing (rule billing)", "role admin")
    assert (card["kept"][:8], mail["kept"][:7], mail["subjects"]) == ("900 days", "30 days", "inputs.email")
    assert ("letter", "personal") in rows
    assert ("letter", "payment") not in rows


def test_an_admin_of_a_tenant_sees_only_its_own(quarter):
    sam = quarter.person("sam", "shop")
    report = quarter.report("soc2", by=sam)
    assert exceptions(report) == {
        "rules-agreed": quarter.put["rules-agreed"][-1:],
        "reviews-held": [None],
        "log-streamed": [None],
    }
    assert not re.search("jwt:ada|payout|default", json.dumps(report))
    assert report | {"author": "jwt:ada"} == quarter.report("soc2", query="&tenant=shop")
    assert quarter.report("gdpr", by=sam)["processing"] == []
    [backups] = [check for check in report["checks"] if check["id"] == "backups-taken"]
    assert backups["shown_by"] == transcribed()
    with pytest.raises(Refused, match="404"):
        quarter.report("soc2", by=sam, query="&tenant=default")
    with pytest.raises(Refused, match="403"):
        quarter.report("soc2", by=quarter.person("fin", "finance"))


def test_a_report_says_when_it_found_no_data_for_a_tenant(quarter, command, monkeypatch):
    monkeypatch.setenv("THAIYYAL_NODE", quarter.node.address)
    said = [
        command(f"audit compliance report soc2 {period_options(quarter)} --tenant {name}")
        for name in ("shop", "shpo")
    ]
    known, misspelt = (each.splitlines() for each in said)
    assert [line for line in misspelt if "shpo" in line and line.replace("shpo", "shop") not in known] == [
        transcribed()
    ]


def test_the_readers_of_a_data_class_ignore_policies_for_other_tenants_or_resources():
    rules = [
        f'@id("{name}") permit (principal in Group::"{name}", action, {resource});'
        for name, resource in (
            ("ours", 'resource in Tenant::"shop"'),
            ("theirs", 'resource in Tenant::"bank"'),
            ("flows", "resource is Workflow"),
            ("classes", "resource is Class"),
        )
    ]
    found = describe_readers(("\n".join(rules),), "shop", "payment")
    assert found == ["role admin", "group ours (rule ours)", "group classes (rule classes)"]


def test_user_input_is_escaped_and_no_file_claims_compliance(write):
    folder = write("gdpr")
    page = (folder / "index.html").read_text()
    assert "&lt;b&gt;" in page
    assert not re.search(r'<b>"|<script|src=|href="[^#]|url\(', page)
    [purpose] = {row["purpose"] for row in rows_of(folder / "processing.csv") if row["workflow"] == "refund"}
    assert purpose == "'" + HOSTILE.replace(";", ";'")
    assert not [
        each.name for each in folder.iterdir() if re.search('complian[t]|"satisfied', each.read_text())
    ]


def test_every_format_starts_with_the_organization_the_period_and_the_author(
    quarter, command, tmp_path, monkeypatch
):
    monkeypatch.setenv("THAIYYAL_NODE", quarter.node.address)
    monkeypatch.setenv("THAIYYAL_API_TOKEN", quarter.issuer.token("ada", "admins"))
    period, folder = period_options(quarter), tmp_path / "q"
    printed = command(f"audit compliance report soc2 {period} --organization 'Müller <AG>' --output {folder}")
    page, oscal, report = (
        (folder / name).read_text() for name in ("index.html", "oscal.json", "report.json")
    )
    beginnings = [
        printed.splitlines()[:4],
        html.unescape(page.partition("<body>")[2].partition("</dl>")[0]),
        rows_of(folder / "summary.csv")[:3],
        json.loads(oscal)["assessment-results"]["metadata"],
        report.splitlines()[:5],
    ]
    for beginning in map(str, beginnings):
        assert all(str(fact) in beginning for fact in ("Müller <AG>", quarter.first, quarter.last, "jwt:ada"))
    assert "<AG>" not in page
    for name in ("x" * 201, "%1B"):
        with pytest.raises(Refused, match="400 invalid_query"):
            quarter.report("soc2", query=f"&organization={name}")


def test_a_report_of_release_0_22_can_still_be_read_for_verification(quarter):
    report = quarter.report("soc2")
    for name in ("organization", "author", "interventions", "interventions_count"):
        del report[name]
    for check in report["checks"]:
        del check["exception_groups"]
    assert msgspec.convert(report, ComplianceReport).author == ""


def test_verify_finds_a_changed_a_missing_and_a_foreign_file(quarter, write, command, tmp_path):
    folder = write("pci")
    verify = f"audit compliance verify {folder} --ca {quarter.node.data_dir}/security/ca.crt"
    (folder / "mine.txt").write_text("")
    said = command(verify)
    assert said == transcribed("PCI DSS 4.0.1", quarter.first, quarter.last, "mine.txt")
    for name in ("exceptions.csv", "SHA256SUMS", "seal.json"):
        kept = (folder / name).read_bytes()
        (folder / name).write_bytes(kept[1:])
        assert command(verify, 1) == transcribed(name)
        (folder / name).unlink()
        assert command(verify, 1) == transcribed(name)
        (folder / name).write_bytes(kept)
    seal = json.loads((folder / "seal.json").read_text())
    seal["head"]["at"] += 1
    (folder / "seal.json").write_text(json.dumps(seal))
    assert command(verify, 1) == transcribed()


def test_the_command_reports_errors_and_overwrites_nothing_without_force(quarter, write, command):
    folder, period = write("gdpr"), period_options(quarter)
    assert command(f"audit compliance report soc2 {period} --output {folder}", 2) == transcribed()
    said = command(f"audit compliance report soc2 {period} --output {folder} --force --check", 1)
    assert said.splitlines()[4] == transcribed()
    assert "workflows-agreed" in said
    assert not (folder / "processing.csv").exists()
    assert command("audit compliance report soc2 --since 2026-02-01 --before 2026-01-01", 2) == transcribed()
    assert "8.2.6" in command("audit compliance checks pci")
    for query in ("from=2026-02-30&to=2026-03-01", "to=2026-03-01", "from=2026-03-02&to=2026-03-01"):
        with pytest.raises(Refused, match="400 invalid_query"):
            quarter.root.get(f"/v1/compliance/reports/soc2?{query}")
    with pytest.raises(Refused, check=transcribed("soc2")):
        quarter.report("sox")


@pytest.mark.skipif(
    not TRESTLE.exists(),
    reason="no trestle: a venv in build/tools/trestle, with pip install compliance-trestle",
)
@pytest.mark.parametrize("standard", list(STANDARDS) if SOAK else ["hipaa"])
def test_trestle_accepts_the_assessment_results(write, tmp_path, standard):
    (tmp_path / ".trestle").mkdir()
    (tmp_path / "assessment-results/q").mkdir(parents=True)
    file = shutil.copy(
        write(standard) / "oscal.json", tmp_path / "assessment-results/q/assessment-results.json"
    )
    words = [TRESTLE, "-m", "trestle", "validate", "-f", file]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stdout[:6], done.stderr) == (0, "VALID:", ""), done.stdout


@pytest.mark.slow
@pytest.mark.skipif(OFFICE is None, reason="no LibreOffice: apt-get install libreoffice-calc-nogui")
@pytest.mark.parametrize("separator", [",", ";"])
def test_a_spreadsheet_evaluates_no_formula_from_a_csv_file(write, tmp_path, separator):
    guarded = write("gdpr") / "processing.csv"
    (tmp_path / "bare.csv").write_bytes(guarded.read_bytes().replace(b"'=", b"=") + b"=3+3\r\n")
    words = [OFFICE, "--headless", f"-env:UserInstallation={(tmp_path / 'profile').as_uri()}"]
    words += [f"--infilter=CSV:{ord(separator)},34,76,1", "--convert-to", "ods", "--outdir", tmp_path]
    subprocess.run([*words, guarded, tmp_path / "bare.csv"], capture_output=True, timeout=120, check=True)
    sheets = []
    for name in ("processing", "bare"):
        with zipfile.ZipFile(tmp_path / f"{name}.ods") as file:
            sheets.append(file.read("content.xml").decode())
    assert "=2+2" in sheets[0]
    assert ["table:formula" in sheet for sheet in sheets] == [False, True]


# ---- access reviews, after the quarter ---------------------------------------------------------------------


@pytest.fixture
def review(quarter, command, monkeypatch):
    """Return a function that runs `access review` as an admin of the tenant `shop`."""
    monkeypatch.setenv("THAIYYAL_NODE", quarter.node.address)
    monkeypatch.setenv("THAIYYAL_API_TOKEN", quarter.issuer.token("sam", "shop"))
    return lambda words, status=0: command(f"access review {words}", status)


def test_a_review_by_form_revokes_access_and_is_audited(quarter, review, tmp_path):
    sam, sue = quarter.person("sam", "shop"), quarter.person('s"ue', "shop")
    stays, goes = (quarter.token(sam, name, 9, "operator") for name in ("stays", "goes"))
    grant = sam.post("/v1/access/grants", role="author", who="tim", reason="INC")["id"]
    sam.post("/v1/access/keys/sig", key=(quarter.folder / "sig.pub").read_text())
    sue.get("/v1/whoami")
    taken = {f"token:{goes['id']}", grant, "signer:sig", 'jwt:s"ue'}
    listed = {each["id"]: each for each in json.loads(review("--json"))["entries"]}
    assert set(listed) == {*taken, f"token:{stays['id']}", "jwt:sam"}
    assert listed[f"token:{stays['id']}"]["may"][-1] == "workflows:read"
    form = review("--form").replace(f"? token:{stays['id']}", f"keep {stays['id']}")
    for id in taken:
        form = form.replace(f"? {id}", f"revoke {id}")
    (tmp_path / "form").write_text(form)
    assert review(f"--answers {tmp_path / 'form'}").splitlines()[-1] == transcribed(1, 4)

    assert sam.but(Authorization=f"Bearer {stays['text']}").get("/v1/executions")
    with pytest.raises(Refused, match="401"):
        sam.but(Authorization=f"Bearer {goes['text']}").get("/v1/executions")
    for path in ("/v1/kv", "/v1/access/tokens", "/v1/decisions"):
        with pytest.raises(Refused, match="403"):
            sue.get(path)
    assert (sam.get("/v1/access/grants")["grants"], sam.get("/v1/access/keys")["keys"]) == ([], [])
    told = {each["target"]: each["about"] for each in sam.get("/v1/audit?action=reviewAccess")["records"]}
    assert set(told) == {*taken, f"token:{stays['id']}"}
    assert (told[grant], told[f"token:{stays['id']}"]) == ("take away: author for tim", "keep: operator")
    assert review(f"--answers {tmp_path / 'form'}") == transcribed(1, 4)
    assert re.findall(r"^(?:jwt|token|g-|signer)\S+", review("--due 80d"), re.MULTILINE) == ["jwt:sam"]


def test_a_review_rejects_entries_that_the_reviewer_may_not_decide(quarter, review, tmp_path):
    others = quarter.token(quarter.ada, "of another tenant", 9)
    assert review(f"--keep {others['id']}", 2) == transcribed()
    assert review(f"--revoke token:{others['id']}", 4) == transcribed()
    assert review("--revoke jwt:sam", 4) == transcribed()
    assert review("--keep jwt:sam --revoke jwt:sam", 2) == transcribed()
    (tmp_path / "form").write_text("# a remark\nperhaps jwt:sam\n")
    assert "line 2" in review(f"--answers {tmp_path / 'form'}", 2)
    with pytest.raises(Refused, match="403"):
        quarter.person("fin", "finance").get("/v1/access/review")


def test_an_interactive_review_prompts_for_each_entry_and_confirms_before_revoking(
    quarter, review, monkeypatch
):
    monkeypatch.setenv("THAIYYAL_API_TOKEN", quarter.issuer.token("ada", "admins"))
    monkeypatch.setenv("THAIYYAL_TENANT", "lab")
    lab = quarter.ada.but(X_Thaiyyal_Tenant="lab")
    made = sorted(f"token:{quarter.token(lab, name, 9)['id']}" for name in "ab")
    ids = [each["id"] for each in lab.get("/v1/access/review")["entries"] if not each["is_own"]]
    keys = [{made[0]: "k", made[1]: "t"}.get(id, "s") for id in ids]
    monkeypatch.setattr("cli.access.reviews._has_terminal", lambda: True)
    for sure, taken in (("n", "0"), ("y", "1")):
        monkeypatch.setattr("sys.stdin", io.StringIO("\n".join([*keys, sure, ""])))
        said = review("")
        own_entry, outcome = said.partition("2/")[0], said.rpartition("[y/N]: ")[2]
        assert own_entry.splitlines()[-1] == transcribed()
        assert re.findall(r"\b\d+\b", outcome.replace(made[1], ""))[:2] == ["1", taken]
    assert [each["id"] for each in lab.get("/v1/access/review")["entries"] if each["id"] in made] == made[:1]


def test_a_review_waits_for_approval_if_a_policy_requires_it(quarter):
    ada, bob = (each.but(X_Thaiyyal_Tenant="bank") for each in (quarter.ada, quarter.bob))
    tokens = [f"token:{quarter.token(ada, name, 9)['id']}" for name in "abc"]
    rule = '@id("two") @agree("1 of role:admin") forbid (principal, action == Action::"access:manage", resource);'
    ada.send("PUT", "/v1/access/rules", {"text": rule})

    def left():
        return [each["id"] for each in ada.get("/v1/access/review")["entries"] if each["id"] in tokens]

    waits = ada.post("/v1/access/review", keep=tokens[:1], take_away=tokens[1:])
    assert len(left()) == 3
    bob.post(f"/v1/decisions/{waits['request']}/agree")
    assert left() == tokens[:1]


def test_a_person_whose_access_was_revoked_cannot_approve(quarter):
    sal, tom, una = (quarter.person(name, "depot") for name in ("sal", "tom", "una"))
    tom.get("/v1/whoami")
    rule = '@id("two") @agree("1 of group:depot") forbid (principal, action == Action::"workflows:write", resource);'
    sal.send("PUT", "/v1/access/rules", {"text": rule})
    waits = una.register("w", plain(1))
    sal.post("/v1/access/review", take_away=["jwt:tom"])
    with pytest.raises(Refused, match="403"):
        tom.post(f"/v1/decisions/{waits['request']}/agree")


def test_a_person_whose_deny_rule_was_commented_out_can_be_reviewed_and_revoked_again(quarter):
    ada, kim = (each.but(X_Thaiyyal_Tenant="mill") for each in (quarter.ada, quarter.person("kim", "mill")))
    kim.get("/v1/kv")
    for _ in range(2):
        ada.post("/v1/access/review", take_away=["jwt:kim"])
        with pytest.raises(Refused, match="403"):
            kim.get("/v1/kv")
        assert "jwt:kim" not in json.dumps(ada.get("/v1/access/review"))
        text = re.sub("(?m)^", "// ", ada.get("/v1/access/rules")["text"])
        other = 'permit (principal in Group::"x", action == Action::"look", resource);'
        ada.send("PUT", "/v1/access/rules", {"text": f"{text}\n{other}", "remove_all": True})
        kim.get("/v1/kv")
        assert "jwt:kim" in json.dumps(ada.get("/v1/access/review"))


def test_an_urgent_review_cannot_revoke_its_own_approver(quarter):
    pam, rex = (quarter.person(name, "yard") for name in ("pam", "rex"))
    rex.get("/v1/kv")
    rule = '@id("two") @agree("1 of group:yard") @urgent("1m") '
    rule += 'forbid (principal, action == Action::"access:manage", resource);'
    pam.send("PUT", "/v1/access/rules", {"text": rule})
    waits = pam.post("/v1/access/review", take_away=["jwt:rex"])
    assert pam.post(f"/v1/decisions/{waits['request']}/urgent", reason="now")["outcome"] == transcribed()
    assert pam.post("/v1/access/review", take_away=["jwt:rex"])["request"] != waits["request"]
    rex.get("/v1/kv")
    other = pam.post("/v1/access/review", keep=["jwt:rex"])
    pam.post(f"/v1/decisions/{other['request']}/urgent", reason="now")
    assert pam.post("/v1/access/review", keep=["jwt:rex"]) is None, "more of its kind go first"
    assert pam.post("/v1/access/review", take_away=["jwt:rex"]) is not None, "it waits"
    against = 'forbid (principal == User::"jwt:rex", action, resource);'
    assert "request" in pam.send("PUT", "/v1/access/rules", {"text": f"{rule}\n{against}"})
    rex.get("/v1/kv")


@pytest.fixture
def form(quarter, review, monkeypatch, tmp_path):
    """Return a function that submits bytes as the `--answers` file, in a tenant whose users have unusual names."""
    for name in ("zoë", "lee", "lee  # 2"):
        quarter.person(name, "dock").get("/v1/kv")
    monkeypatch.setenv("THAIYYAL_API_TOKEN", quarter.issuer.token("dan", "dock"))

    def answer(content, status=0):
        (tmp_path / "form").write_bytes(content)
        return review(f"--answers {tmp_path / 'form'} --json", status)

    return answer


def test_a_form_is_read_in_common_encodings(review, form):
    text = review("--form").replace("? jwt:zoë", "Keep jwt:zoë")
    for content in (
        text.replace("\n", "\r\n").encode("utf-8-sig"),
        text.replace("  #", "\t#").encode("utf-8-sig"),
        text.replace("  #", "\xa0 #").replace("Keep ", "Keep\xa0").encode(),
        unicodedata.normalize("NFD", text.replace("  #", " #")).encode(),
    ):
        assert json.loads(form(content))["kept"] == ["jwt:zoë"]
    assert "line 1" in form(b"? revoke jwt:lee\n", 2)
    assert form("#\nkeep jwt:zoë".encode("cp1252"), 2) == transcribed(2, "UTF-8")


def test_a_form_revokes_nothing_from_a_user_with_a_similar_name(review, form):
    text = review("--form")
    other = text.replace("Tenant dock.", "Tenant shop.").replace("? jwt:zoë", "revoke jwt:zoë")
    assert "THAIYYAL_TENANT=shop" in form(other.encode(), 2)
    assert "'jwt:lee' or 'jwt:lee  # 2'" in form(b"revoke jwt:lee  # 2  # viewer\n", 2)
    filled = re.sub(r'(?m)^\?(?= "?jwt:lee  # 2)', "revoke", text)
    assert json.loads(form(filled.encode()))["taken_away"] == ["jwt:lee  # 2"]
