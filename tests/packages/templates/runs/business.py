"""Scenarios for the business templates. The accounting system and newsletter are mocks; all other servers are real."""

from __future__ import annotations

from hashlib import sha256

from tests.packages.templates.runs import for_template
from tests.waiting import eventually
from thaiyyal.api.approvals.details import format_approval_step_id

YES = {"approved": True}
IBAN, OTHER_IBAN = "DE89370400440532013000", "DE02120300000000202051"
UBL = """<?xml version="1.0" encoding="UTF-8"?>
<Invoice xmlns="urn:oasis:names:specification:ubl:schema:xsd:Invoice-2"
    xmlns:cac="urn:oasis:names:specification:ubl:schema:xsd:CommonAggregateComponents-2"
    xmlns:cbc="urn:oasis:names:specification:ubl:schema:xsd:CommonBasicComponents-2">
  <cbc:ID>007'; --</cbc:ID><cbc:DocumentCurrencyCode>EUR</cbc:DocumentCurrencyCode>
  <cac:AccountingSupplierParty><cac:Party>
    <cac:PartyTaxScheme><cbc:CompanyID>1/2/3</cbc:CompanyID><cac:TaxScheme><cbc:ID>FC</cbc:ID></cac:TaxScheme></cac:PartyTaxScheme>
    <cac:PartyTaxScheme><cbc:CompanyID>{}</cbc:CompanyID><cac:TaxScheme><cbc:ID>VAT</cbc:ID></cac:TaxScheme></cac:PartyTaxScheme>
  </cac:Party></cac:AccountingSupplierParty>
  <cac:PaymentMeans><cac:PayeeFinancialAccount><cbc:ID>{}</cbc:ID></cac:PayeeFinancialAccount></cac:PaymentMeans>
  <cac:LegalMonetaryTotal><cbc:PayableAmount currencyID="EUR">119.50</cbc:PayableAmount></cac:LegalMonetaryTotal>
</Invoice>"""


def flagged(used, folder):
    with used.mailbox(folder) as mailbox:
        assert mailbox.search("SEEN") == []
        return mailbox.search("FLAGGED")


@for_template("mail-attachments")
def same_named_files_are_both_stored_and_a_damaged_mail_is_flagged(used):
    used.use(folder="Scans")
    files = [("a.pdf", b"one"), ("a.pdf", b"two"), ("../../ใบเสร็จ.PDF", b"\xff"), ("logo.png", b"logo")]
    first = used.deliver("Scans", "Three files", files=files)
    with used.mailbox("Scans") as mailbox:
        mailbox.append(
            "Scans",
            b"To: office@example.com\r\nContent-Type: multipart/mixed; boundary=x\r\n\r\n--x\r\n\r\nhal",
        )
    used.follow(
        when={"mail.received": {"connection": f"{used.name}-mailbox", "folder": "Scans"}, "begin": "earliest"}
    )
    sound, damaged = sorted(used.outputs(2), key=lambda output: len(output["problems"]))
    stored = used.objects()
    assert sorted(sound["stored"]) == sorted(stored)
    assert {key.split("/", 4)[4]: content for key, content in stored.items()} == {
        f"{sha256(content).hexdigest()[:16]}-{name.removeprefix('../../')}": content
        for name, content in files[:3]
    }
    assert (damaged["stored"], flagged(used, "Scans")) == ([], [2])
    assert used.run(mail=first) == sound
    assert used.objects() == stored


@for_template("invoice-approval")
def an_invoice_is_booked_once_and_to_the_account_on_file(used):
    used.use(clerks=[used.login], approvers=[used.login])
    used.services.routes["POST", "books/bills"] = lambda _: (201, {"id": "bill-1"})
    used.sql("insert into suppliers values ('DE123456789', 'Rice Mill', %s)", IBAN)

    def received(name, content, **answers):
        mail = used.deliver("Invoices", "Invoice", files=[(name, content.encode())])
        signals = {f"approval:{step}": answer for step, answer in answers.items()}
        return used.run(mail=mail, signals=signals)["status"]

    forged = UBL.format("DE123456789", OTHER_IBAN)
    assert received("a.xml", forged, approve={"approved": False}) == "rejected"
    assert received("a.xml", forged, approve=YES) == "booked"
    assert received("a.xml", UBL.format("DE123456789", IBAN)) == "known"
    assert received("a.xml", UBL.format("DE000000000", IBAN)) == "flagged"
    typed = YES | {"vat_id": "de 123456789", "number": "r-8", "total": 57, "currency": "eur"}
    assert received("b.pdf", "%PDF", type_in=typed | {"total": -57}) == "flagged"
    assert received("b.pdf", "%PDF", type_in=typed, approve=YES) == "booked"
    same = {"vat_id": "DE123456789", "currency": "EUR", "iban": IBAN, "approved_by": used.login}
    assert used.services.bodies("books/bills") == [
        same | {"number": "007'; --", "total": 119.5},
        same | {"number": "R-8", "total": 57},
    ]
    assert used.sql("select status from invoices order by execution") == [
        ("rejected",),
        ("booked",),
        ("booked",),
    ]
    assert flagged(used, "Invoices") == [4, 5]
    request_deletion = [
        format_approval_step_id(execution_id, "approve") for execution_id in used.executions()[1::4]
    ]
    titles = [used.client.approvals.details(each).title for each in request_deletion]
    assert titles == ["ANOTHER BANK ACCOUNT: Book 119.5 EUR for Rice Mill?", "Book 57 EUR for Rice Mill?"]


@for_template("unpaid-bills")
def each_reminder_is_sent_once_and_a_refused_one_is_tried_again(used):
    used.use(accounts="books@example.com")
    used.sql("""insert into bills
        select number, 'Ann', email, 57.5, 'EUR', current_date - late, current_date - paid, held, sent,
            current_date - ago
        from (values
            ('U-first', 'ann@example.com', 3, 0, null, null, false),
            ('U-last', 'bo@example.com', 30, 2, 10, null, false),
            ('U-over', 'cy@example.com', 40, 3, 10, null, false),
            ('U-refused', 'di@example.org', 9, 0, null, null, false),
            ('U-young', 'ed@example.com', 2, 0, null, null, false),
            ('U-pause', 'ed@example.com', 20, 1, 9, null, false),
            ('U-paid', 'ed@example.com', 9, 0, null, 1, false),
            ('U-held', 'ed@example.com', 9, 0, null, null, true),
            ('U-done', 'ed@example.com', 90, 4, 50, null, false)
        ) as given (number, email, late, sent, ago, paid, held)""")
    used.sql("insert into bills values ('U-credit', 'Ed', 'ed@example.com', -20, 'EUR', current_date - 9)")
    assert used.end(used.start()).error.message.endswith("no mail for the bills U-refused (refused)")
    used.sql("update bills set email = 'di@example.com' where number = 'U-refused'")
    assert used.run() == {"reminded": 1, "handed_over": 0}
    assert used.run() == {"reminded": 0, "handed_over": 0}
    mails = used.mails("bill U-")
    assert sorted((mail["To"][0]["Address"], mail["Subject"]) for mail in mails) == [
        ("ann@example.com", "Reminder: bill U-first"),
        ("bo@example.com", "Last reminder: bill U-last"),
        ("books@example.com", "Still unpaid: bill U-over"),
        ("di@example.com", "Reminder: bill U-refused"),
    ]
    assert all("57.50 EUR" in mail["Text"] for mail in mails)


@for_template("leave-request")
def days_are_reserved_during_approval_and_released_on_rejection(used):
    used.use(remind_every="1s")
    used.sql("insert into employees values (%s, 'Bo', 'bo@example.com', null, 6)", used.login)
    used.sql("insert into employees values ('ann', 'Ann', 'ann@example.com', %s, 6)", used.login)
    used.sql("insert into holidays values ('2027-03-03')")
    march = {"employee": "ann", "first": "2027-03-01", "last": "2027-03-07"}
    april = {"employee": "ann", "first": "2027-04-05", "last": "2027-04-07"}
    waiting = used.start(**march)
    eventually(
        lambda: any(
            (event.type, event.step) == ("step_completed", "remind") for event in used.client.history(waiting)
        ),
        what="a reminder",
    )
    for impossible in (april, march | {"last": "2027-03-01"}):
        assert used.end(used.start(**impossible)).error.code == "leave_impossible"
    used.client.signal(waiting, "approval:decide", {"approved": False, "comment": "The fair."})
    assert used.end(waiting).final_output == {"status": "rejected", "days": 4}
    waiting = used.start(**april)
    eventually(lambda: used.client.signal(waiting, "approval:decide", YES), what="the question")
    assert used.end(waiting).final_output == {"status": "approved", "days": 3}
    assert used.sql("select status, decided_by from leave order by first_day") == [
        ("rejected", used.login),
        ("approved", used.login),
    ]
    assert {mail["To"][0]["Address"] for mail in used.mails("Leave of Ann")} == {"bo@example.com"}
    assert [(mail["To"][0]["Address"], mail["Text"].strip()) for mail in used.mails("Your leave")] == [
        ("ann@example.com", "The fair."),
        ("ann@example.com", "Enjoy it."),
    ]


@for_template("deletion-request")
def only_the_requested_person_is_deleted_from_all_systems(used):
    used.use(approvers=[used.login])
    used.services.routes["POST", "newsletter/erasures"] = lambda _: (200, {"erased": True})
    used.sql("""insert into customers values (7, 'Ann', 'Ann@Example.com'), (70, 'Bo', 'bo@example.com');
        insert into orders values (1, 7, 'Ubon', 5), (2, 70, 'Berlin', 6)""")
    used.store({"customers/7/a.pdf": b"a", "customers/7/old/b.pdf": b"b", "customers/70/a.pdf": b"c"})

    def request_deletion(answer):
        return used.run(email="ann@example.com", ticket="P-17", signals={"approval:check": answer})

    assert request_deletion({"approved": False, "comment": "Not hers."}) == {"status": "declined"}
    assert (len(used.objects()), used.services.bodies("newsletter/erasures")) == (3, [])
    assert request_deletion(YES) == {"status": "deleted", "customers": 1, "orders": 1, "files": 2}
    assert [mail["To"][0]["Address"] for mail in used.mails("P-17")] == ["ann@example.com"]
    assert used.services.bodies("newsletter/erasures") == [{"email": "ann@example.com"}]
    assert request_deletion(YES) == {"status": "deleted", "customers": 0, "orders": 0, "files": 0}
    assert used.objects() == {"customers/70/a.pdf": b"c"}
    assert used.sql("select id from customers") == [(70,)]
    assert used.sql("select customer_id, ship_to from orders order by id") == [(None, None), (70, "Berlin")]
    assert used.sql("select ticket, approved_by from deletions") == [("P-17", used.login)]
    used.sql("insert into customers values (8, 'A guest', '')")
    waiting = used.start(email=" ", ticket="P-18")
    eventually(lambda: used.client.signal(waiting, "approval:check", YES), what="the question")
    eventually(
        lambda: any(
            (event.type, event.step) == ("step_completed", "delete_rows")
            for event in used.client.history(waiting)
        ),
        what="the deletion",
    )
    used.client.cancel(waiting)
    assert used.sql("select id from customers order by id") == [(8,), (70,)]
