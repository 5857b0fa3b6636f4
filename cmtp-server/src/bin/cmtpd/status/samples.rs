//! A parser for the node's metrics, in the OpenMetrics text format.

use std::collections::BTreeMap;

/// The samples of one scrape.
#[derive(Debug)]
pub(crate) struct Samples<'a>(Vec<Sample<'a>>);

#[derive(Debug)]
struct Sample<'a> {
    name: &'a str,
    /// The unparsed labels: `key="value",…`.
    labels: &'a str,
    value: f64,
}

impl<'a> Samples<'a> {
    /// Parses a scrape, skipping lines that are not samples.
    pub(crate) fn read(text: &'a str) -> Self {
        let samples = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            Some(Sample { name, labels: labels.strip_suffix('}')?, value: value.parse().ok()? })
        });
        Self(samples.collect())
    }

    /// Returns the value of a metric without labels.
    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.0.iter().find(|sample| sample.name == name).map(|sample| sample.value)
    }

    /// Returns the value of a metric without labels, as an integer.
    pub(crate) fn count(&self, name: &str) -> Option<u64> {
        self.value(name).map(to_count)
    }

    /// Sums the samples of a metric by the value of `label`.
    pub(crate) fn by(&self, name: &str, label: &str) -> BTreeMap<String, u64> {
        let mut sums = BTreeMap::new();
        for sample in self.0.iter().filter(|sample| sample.name == name) {
            let value = sample.label(label).unwrap_or_default().to_owned();
            *sums.entry(value).or_default() += to_count(sample.value);
        }
        sums
    }

    /// Estimates a quantile of a histogram, like Prometheus' `histogram_quantile`.
    pub(crate) fn quantile(&self, name: &str, share: f64) -> Option<f64> {
        let name = format!("{name}_bucket");
        let buckets = self.0.iter().filter(|sample| sample.name == name);
        let bound = |sample: &Sample<'_>| match sample.label("le")? {
            "+Inf" => Some(f64::INFINITY),
            bound => bound.parse().ok(),
        };
        let buckets: Vec<_> =
            buckets.filter_map(|sample| Some((bound(sample)?, sample.value))).collect();
        let rank = share * buckets.last().map(|(_, all)| *all).filter(|all| *all > 0.0)?;
        let (mut from, mut below) = (0.0, 0.0);
        for (to, count) in buckets {
            if count >= rank {
                let is_last = to.is_infinite();
                return Some(if is_last {
                    from
                } else {
                    from + (to - from) * (rank - below) / (count - below)
                });
            }
            (from, below) = (to, count);
        }
        None
    }
}

impl Sample<'_> {
    fn label(&self, key: &str) -> Option<&str> {
        let mut labels = self.labels.split("\",");
        labels.find_map(|label| {
            let value = label.strip_prefix(key)?.strip_prefix("=\"")?;
            Some(value.strip_suffix('"').unwrap_or(value))
        })
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the value is a count")]
fn to_count(value: f64) -> u64 {
    value as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
# TYPE r counter
r_total{opcode=\"0xS\",status=\"2xx\"} 7
r_total{opcode=\"0xI\",status=\"2xx\"} 2
r_total{opcode=\"0xS\",status=\"4xx\"} 1
up 1
t_bucket{le=\"0.1\"} 50
t_bucket{le=\"0.2\"} 90
t_bucket{le=\"+Inf\"} 100
# EOF
";

    #[test]
    fn samples_are_found_by_name_and_label() {
        let samples = Samples::read(TEXT);
        assert_eq!((samples.count("up"), samples.count("down")), (Some(1), None));
        let by_status = samples.by("r_total", "status");
        assert_eq!(by_status, [("2xx".to_owned(), 9), ("4xx".to_owned(), 1)].into());
    }

    #[test]
    fn a_quantile_lies_within_its_bucket() {
        let samples = Samples::read(TEXT);
        let near = |share: f64, expected: f64| {
            let found = samples.quantile("t", share);
            assert!(found.is_some_and(|it| (it - expected).abs() < 1e-9), "{share}: {found:?}");
        };
        near(0.25, 0.05);
        near(0.7, 0.15);
        // The last bucket has no upper bound.
        near(0.99, 0.2);
        assert_eq!(Samples::read("t_bucket{le=\"+Inf\"} 0").quantile("t", 0.5), None);
    }
}
