"""An in-process history store that the real state machine writes and the real ingester reads."""

from __future__ import annotations

import contextlib
import math
import shutil
from pathlib import Path

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import encode_execution
from node.features.analytics.process.engine import connect
from node.features.analytics.process.tables import AnalyticsViews
from node.features.analytics.store import jobs
from node.features.analytics.store.catalog import PartCatalog
from node.features.analytics.store.ingester import AnalyticsIngester
from tests.unit.coordinator.plans import done, failed
from tests.unit.coordinator.storage.test_history_copy import PLAN, Source

DAY_S = 86_400.0


class Voter(Source):
    """A voter with an ingester. Its clock starts on 1970-01-01, and only the test advances it."""

    def __init__(self, directory: Path, *, notes: bool = True, **settings: object) -> None:
        super().__init__(directory, **settings)
        self.history = directory / "history.db"
        self.folder = directory / "analytics"
        self.folder.mkdir()
        self.keeper = AnalyticsIngester()
        self.cluster_id = "one"
        self.unread_before = math.inf
        self.history_until = 0.0
        self.departed: dict[str, jobs.DepartedTenant] = {}
        self.said: list[jobs.IngesterLogMessage] = []
        self.fails_with = failed(code="declined")
        if notes:
            self.stores.track_analytics_backlog(is_new=True)

    def run(self, id, *, after=1.0, fails=False, **fields):
        """Run one execution without flushing it."""
        x = self.machine.start(PLAN, id, **fields)
        self._report(x, self.fails_with if fails else done(PLAN, 0), after)

    def retry(self, id, *, after=1.0):
        self.machine.do(
            c.Revive(id, encode_execution(self.machine.finished.pop(id)), "ann", "", ""), after=after
        )
        self._report(self.machine.state.executions[id], done(PLAN, 0), 1.0)

    def _report(self, x, result, after):
        self.stores.add_ended(self.machine.report(x, 0, result, after=after).finished)
        self.index += 2

    def do(self, chore):
        settings = self.settings
        bounds = jobs.IngesterContext(
            self.cluster_id,
            str(self.history),
            self.machine.now,
            settings.analytics_keep_s,
            settings.analytics_bytes_max,
            self.unread_before,
            self.history_until,
            self.departed,
        )
        with self._working() as work:
            done = self.keeper.run_job(chore, bounds, work)
        self.said += done.log_messages
        return done

    async def take(self):
        """Ingest the whole backlog, as a node does."""
        await self.flush()
        while backlog := self.stores.analytics_backlog:
            done = self.do(jobs.IngestBatch(backlog.older_below, backlog.lost))
            await self.stores.release_ingested(done.value)
            if done.wants_history:
                await self.stores.reingest_all()
                self.do(jobs.RecordRecovery(has_looked=True))

    def restart_keeper(self):
        self.keeper.close()
        self.keeper = AnalyticsIngester()

    def look(self, read):
        with PartCatalog.read(self.folder) as catalog:
            return read(catalog)

    def parts(self):
        return self.look(PartCatalog.parts)

    def files(self):
        return sorted(self.folder.glob("tables/*/*/*"))

    def sql(self, sql):
        with self._working() as work, contextlib.closing(connect()) as connection:
            return AnalyticsViews(connection, work, self.parts(), now=self.machine.now).rows(sql)

    def ids(self):
        return [id for (id,) in self.sql("SELECT id FROM executions ORDER BY number")]

    def adopt(self, other, part, spoil=None, source=None):
        """Copy a part from another voter, as a node does."""
        copy = self.folder / "copy"
        copy.mkdir(exist_ok=True)
        for file in part.files:
            shutil.copy(other.folder / part.path(file.table), copy)
        if spoil:
            spoil(copy / part.file_name("steps"))
        return self.do(jobs.AdoptPart(part, "copy", source)).value

    @contextlib.contextmanager
    def _working(self):
        with contextlib.chdir(self.folder):
            Path("work/job").mkdir(parents=True, exist_ok=True)
            yield Path("work/job")


@contextlib.asynccontextmanager
async def voter(directory: Path, **settings):
    made = Voter(directory, **settings)
    try:
        yield made
    finally:
        made.keeper.close()
        await made.stores.close()
