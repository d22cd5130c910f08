"""Steps that use their workload identity. Tests read the credentials from a file, because results are redacted."""

import asyncio
import base64
import json
import os
import time
from pathlib import Path
from urllib.request import urlopen

import requests

from thaiyyal import StepFailed, step_type


@step_type("write_names", effect="read")
def write_names(file, audience="bank", *, ctx):
    certificate = ctx.certificate()
    found = {
        "token": ctx.token(audience),
        "certificate": certificate.certificate_pem,
        "key": certificate.key_pem,
    }
    Path(file).write_text(json.dumps(found))


@step_type("await_names", effect="read")
async def await_names(*, ctx):
    token, certificate = await asyncio.gather(ctx.atoken("bank"), ctx.acertificate())
    return [token, certificate.spiffe_id]


@step_type("get_token", effect="read")
def get_token(audience, *, ctx):
    return ctx.token(audience)


@step_type("spill_names", effect="read")
def spill_names(fails, *, ctx):
    token, certificate = ctx.token("bank"), ctx.certificate()
    print(f"Bearer {token}")
    print(certificate.key_pem)
    if fails:
        raise ValueError(f"the bank does not take {token}")
    basic = base64.b64encode(f"step:{token}".encode()).decode()
    return {"token": token, "basic": basic, "key": certificate.key_pem, "public": certificate.certificate_pem}


@step_type("many_tokens", effect="read")
async def many_tokens(count, *, ctx):
    found = await asyncio.gather(*[ctx.atoken("bank") for _ in range(count)], return_exceptions=True)
    return [[each.code, each.message] if isinstance(each, StepFailed) else each for each in found]


@step_type("mutual_tls", effect="read")
def mutual_tls(url, ca, *, ctx):
    certificate = ctx.certificate()
    with urlopen(url, context=certificate.ssl_context(cafile=ca)) as answer:
        by_urllib = answer.read().decode()
    return {
        "urllib": by_urllib,
        "requests": requests.get(url, cert=certificate.files, verify=ca, timeout=20).text,
        "file": certificate.key_file,
        "mode": os.stat(certificate.key_file).st_mode & 0o777,
    }


@step_type("names_until", effect="read")
def names_until(folder, *, ctx):
    """One pair after the other, each when the test has taken the one before, until it has had enough."""
    place = Path(folder)
    while not (place / "enough").exists():
        if not (place / "names").exists():
            write_names(place / "new", ctx=ctx)
            os.replace(place / "new", place / "names")
        time.sleep(0.15)
    return ctx.attempt


@step_type("log_in_to_vault", effect="read")
def log_in_to_vault(url, ca, *, ctx):
    import hvac

    return hvac.Client(url, verify=ca).auth.jwt.jwt_login("refund", ctx.token("vault"))["auth"]["metadata"]


@step_type("log_in_to_database", effect="read")
def log_in_to_database(port, *, ctx):
    import psycopg

    certificate = ctx.certificate()
    files = {"sslcert": certificate.certificate_file, "sslkey": certificate.key_file}
    with psycopg.connect(
        host="127.0.0.1", port=port, user="refunds", dbname="postgres", sslmode="require", **files
    ) as db:
        return db.execute("SELECT current_user").fetchone()[0]
