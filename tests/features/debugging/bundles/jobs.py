"""A job that is queued like a debug bundle export. The replay process imports this module."""

from __future__ import annotations

import os
import time
from pathlib import Path

from node.features.debugging.bundles.format.job import ExportBundleJob
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader


class Bulk(RecordingJob[int], frozen=True):
    """Creates the file `began`, waits for the file `ends`, and returns its process ID."""

    is_bulk = ExportBundleJob.is_bulk
    began: str
    ends: str

    def execute(self, reading: RecordingReader) -> int:
        Path(self.began).touch()
        while not Path(self.ends).exists():
            time.sleep(0.01)
        return os.getpid()
