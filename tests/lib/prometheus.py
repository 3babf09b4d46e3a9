"""Reads a page of metrics with prometheus-client's parser."""

from __future__ import annotations

import dataclasses

from prometheus_client.parser import text_string_to_metric_families

Labels = tuple[tuple[str, str], ...]


@dataclasses.dataclass
class Family:
    """A metric: all samples of one name, each by its sorted labels. Those of a histogram have one more, ``_of``: bucket, sum or count."""

    help: str
    kind: str
    samples: dict[Labels, float]


def parse(page: str) -> dict[str, Family]:
    """The page's metrics by name. Fails if a metric or a series occurs twice."""
    found: dict[str, Family] = {}
    for metric in text_string_to_metric_families(page):
        name = f"{metric.name}_total" if metric.type == "counter" else metric.name
        assert name not in found, f"{name} occurs twice"
        family = found[name] = Family(metric.documentation, metric.type, {})
        for sample in metric.samples:
            part = {"_of": sample.name.rpartition("_")[2]} if metric.type == "histogram" else {}
            labels = tuple(sorted((sample.labels | part).items()))
            assert labels not in family.samples, f"{sample} occurs twice"
            family.samples[labels] = sample.value
    return found
