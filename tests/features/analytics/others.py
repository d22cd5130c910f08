"""Reads exported files with PM4Py and polars.

This script runs in their own environment, `build/tools/pm4py`, because PM4Py is under the AGPL and the project does not
import it. It reads `[[task, argument, …], …]` from standard input and prints the results as one line of JSON.
"""

import json
import sys
import warnings


def xes(path):
    import pm4py

    log = pm4py.read_xes(path, return_legacy_log_object=True, variant="iterparse", show_progress_bar=False)
    return {
        "cases": len(log),
        "events": sum(map(len, log)),
        "variants": [[list(variant), len(traces)] for variant, traces in pm4py.get_variants(log).items()],
    }


def ocel(path):
    import pm4py

    log = pm4py.read_ocel2_json(path)
    return {
        "events": len(log.events),
        "objects": len(log.objects),
        "by_type": log.objects["ocel:type"].value_counts().to_dict(),
        "between_objects": len(log.o2o),
    }


def polars(directory):
    """Run the polars equivalents of the queries in `test_sync.py`."""
    import polars as pl

    executions, steps, waits = (
        pl.scan_parquet(f"{directory}/{table}/**/*.parquet", hive_partitioning=True)
        for table in ("executions", "steps", "waits")
    )
    c, count = pl.col, pl.len()
    joined = steps.join(executions.select(execution_id="id", end="status"), on="execution_id")
    queries = [
        executions.select(count, c("id").n_unique(), c("number").sum()),
        executions.group_by("tenant", "workflow", "status").agg(count),
        executions.group_by("workflow").agg(c("duration_s").sum(), c("duration_s").median().alias("median")),
        steps.group_by("step").agg(c("ran_s").quantile(0.95, "linear")),
        steps.select(c("wall_us").sum(), c("cpu_us").sum(), c("bytes_out").max()),
        executions.group_by(c("path").list.join(">")).agg(count),
        joined.filter(c("critical")).group_by("end", "step").agg(count, c("waited_s").sum()),
        executions.filter(c("kind") == "run").group_by(c("day").cast(pl.String)).agg(count),
        executions.select(c("ended_at").min().dt.epoch("us"), c("accepted_at").max().dt.epoch("us")),
        waits.group_by("waited_for").agg(count, c("duration_s").sum()),
    ]
    return [sorted(query.collect().rows()) for query in queries]


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    tasks = {"xes": xes, "ocel": ocel, "polars": polars}
    print("\n" + json.dumps([tasks[task](*arguments) for task, *arguments in json.load(sys.stdin)]))
