"""Confidence intervals, quantiles and duration statistics."""

from node.coordinator.prediction.proportions import Z_90, wilson
from node.coordinator.prediction.quantiles import effective_sample_size, interpolate, quantiles
from node.coordinator.prediction.run_sample import (
    FinishedRun,
    PackedVisit,
    RunSample,
    TimedStepVisit,
    runs_min,
    runs_read_max,
    sample_runs,
)
from node.coordinator.prediction.step_stats import (
    AttemptSample,
    DurationQuantiles,
    StepStatistics,
    attempts_max,
    attempts_min,
    compute_step_statistics,
    size_class,
)
