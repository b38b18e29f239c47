//! The samples of one scrape. They may come in any order: the page keeps those of one metric
//! together.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text};
use prometheus_client::metrics::{counter::ConstCounter, gauge::ConstGauge, histogram::Histogram};
use prometheus_client::registry::Registry;

/// A metric: its name without the prefix, the names of its labels, and its help.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Metric(
    pub(super) &'static str,
    pub(super) &'static [&'static str],
    pub(super) &'static str,
);

/// The values of a metric's labels, in the order of their names.
type Labels<'a> = &'a [&'a dyn Display];
type Series = (Vec<(&'static str, String)>, Sample);
type Sample = Arc<dyn prometheus_client::registry::Metric>;

/// The help and the series of each metric.
#[derive(Debug, Clone, Default)]
pub(crate) struct Page(BTreeMap<&'static str, (&'static str, Vec<Series>)>);

impl Page {
    /// Adds an integer, or a boolean as 1 or 0. The metric is a counter if its name ends in
    /// `_total`.
    pub(crate) fn put(&mut self, metric: Metric, labels: Labels<'_>, value: impl TryInto<u64>) {
        let value = value.try_into().unwrap_or_default();
        let sample: Sample = match metric.0.ends_with("_total") {
            true => Arc::new(ConstCounter::new(value)),
            false => Arc::new(ConstGauge::new(value as f64)),
        };
        self.add(metric, labels, sample);
    }

    pub(crate) fn seconds(&mut self, metric: Metric, labels: Labels<'_>, value: Duration) {
        let gauge = ConstGauge::new(value.as_secs_f64());
        self.add(metric, labels, Arc::new(gauge));
    }

    pub(crate) fn histogram(&mut self, metric: Metric, labels: Labels<'_>, of: &Histogram) {
        self.add(metric, labels, Arc::new(of.clone()));
    }

    fn add(&mut self, Metric(name, keys, help): Metric, labels: Labels<'_>, sample: Sample) {
        // Only test builds unwind. In a release, a missing label must not abort the server.
        #[cfg(panic = "unwind")]
        assert_eq!(keys.len(), labels.len(), "labels of {name}");
        let labels = keys
            .iter()
            .copied()
            .zip(labels.iter().map(ToString::to_string));
        let (_, series) = self.0.entry(name).or_insert((help, Vec::new()));
        series.push((labels.collect(), sample));
    }

    /// The text format of Prometheus. For a large cluster this takes milliseconds.
    pub(crate) fn into_text(self) -> Option<String> {
        let (mut registry, mut text) = (Registry::with_prefix("tenure"), String::new());
        registry.register_collector(Box::new(self));
        prometheus_text::encode(&mut text, &registry).ok()?;
        Some(text)
    }
}

impl Collector for Page {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (name, (help, series)) in &self.0 {
            let kind = series[0].1.metric_type();
            let name = name.trim_end_matches("_total");
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for (labels, sample) in series {
                sample.encode(family.encode_family(labels)?)?;
            }
        }
        Ok(())
    }
}
