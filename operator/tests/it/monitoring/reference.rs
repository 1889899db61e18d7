//! Generates the tables of `docs/reference/metrics.md` from what the servers and the operator export.

use std::collections::BTreeMap;

use operator::metrics::Metrics;

use crate::support::manual::repository;

/// The page is generated from this line on.
const MARKER: &str = "<!-- The rest is generated; see CONTRIBUTING.md. -->\n";
const TABLE_HEAD: &str = "| Metric | Type | Labels | Description |\n|---|---|---|---|\n";

#[derive(Default)]
struct Family<'a> {
    kind: &'a str,
    help: &'a str,
    labels: Vec<&'a str>,
}

/// Compares the page with the metrics, after rewriting it if `UPDATE` is set.
pub(super) fn check(exposition: &str, operator: &Metrics) {
    let path = repository("docs/reference/metrics.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (introduction, _) = page.split_once(MARKER).unwrap();
    let expected = format!("{introduction}{MARKER}{}{}", server_tables(exposition), operator_table(operator));
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    let page = std::fs::read_to_string(&path).unwrap();
    let difference = page.lines().zip(expected.lines()).find(|(old, new)| old != new);
    assert!(
        page == expected,
        "docs/reference/metrics.md is stale; run this test with UPDATE=1: {difference:#?}"
    );
}

fn server_tables(exposition: &str) -> String {
    let mut own = format!("\n## Server\n\n{TABLE_HEAD}");
    let mut exporter =
        "\n## Exporter-compatible JetStream gauges\n\n| Metric | Description |\n|---|---|\n".to_owned();
    for (name, family) in parse(exposition) {
        if name.starts_with("jetstream_") {
            exporter += &format!("| `{name}` | {} |\n", family.help);
        } else if !name.starts_with("gnatsd_") {
            own += &row(name, &family);
        }
    }
    own + &exporter
}

fn operator_table(metrics: &Metrics) -> String {
    let mut rows = Vec::new();
    for collector in metrics.collectors() {
        for (description, family) in collector.desc().into_iter().zip(collector.collect()) {
            let kind = format!("{:?}", family.get_field_type()).to_lowercase();
            let labels = description.variable_labels.iter().map(String::as_str).collect();
            let family = Family { kind: &kind, help: &description.help, labels };
            rows.push(row(&format!("natsop_{}", description.fq_name), &family));
        }
    }
    rows.sort();
    format!("\n## Operator\n\n{TABLE_HEAD}{}", rows.concat())
}

fn row(name: &str, Family { kind, help, labels }: &Family<'_>) -> String {
    let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
    format!("| `{name}` | {kind} | {} | {help} |\n", labels.join(", "))
}

/// Metric families by name. No label value in the test cluster contains a comma.
fn parse(exposition: &str) -> BTreeMap<&str, Family<'_>> {
    let mut families = BTreeMap::<_, Family<'_>>::new();
    for line in exposition.lines() {
        let comment = |prefix| line.strip_prefix(prefix)?.split_once(' ');
        if let Some((name, help)) = comment("# HELP ") {
            families.entry(name).or_default().help = help;
        } else if let Some((name, kind)) = comment("# TYPE ") {
            families.entry(name).or_default().kind = kind;
        } else if let Some((name, labels)) = line.split_once('{')
            && let Some(family) = families.get_mut(name)
        {
            let names = labels.split(',').map(|label| label.split_once('=').unwrap().0);
            family.labels = names.filter(|name| *name != "server_id").collect();
        }
    }
    families
}
