//! Dependency rules between the child modules of a crate or module: no cycles anywhere, and layers in some places.
//!
//! Paths that start with `crate` or `super` are resolved, including `use` groups and the re-exports of the
//! parent. Children may use the items that their parent defines. Test code is exempt.

use std::collections::{BTreeMap, BTreeSet};

use super::{Files, Finding};

/// The broker's layers, lowest first. A module may import only from lower layers.
const BROKER_LAYERS: &[&[&str]] = &[
    &["allocator", "base", "name_service"],
    &["transport"],
    &["bus", "object_storage"],
    &["auth", "peer"],
    &["client", "route", "gateway", "leafnode", "jetstream"],
    &["mqtt"],
    &["report"],
    &["http", "system"],
    &["server"],
    &["cli_loader"],
];

/// The layers of a stream, lowest first. They keep the leader out of reach of `state`, which applies commands.
const STREAM_LAYERS: &[&[&str]] = &[
    &["item"],
    &["cron", "health", "ttl"],
    &["state"],
    &["context", "usage"],
    &["read"],
    &["leader"],
    &["view"],
    &[
        "apply",
        "branch",
        "checkpoint",
        "durables",
        "input",
        "recovery",
        "restore",
        "role",
        "setting",
        "transfer",
        "turn",
    ],
    &["backup"],
];

/// The layers of a consumer, lowest first.
const CONSUMER_LAYERS: &[&[&str]] =
    &[&["context", "subjects"], &["state"], &["identity", "leader", "replay", "stored"]];

/// The operator's layers, lowest first.
const OPERATOR_LAYERS: &[&[&str]] = &[
    &["status_value"],
    &["config_history", "digest", "error", "lag", "listener", "restore", "settings"],
    &["credentials", "objects", "x509"],
    &["kubernetes", "metrics", "nats"],
    &["live", "owners", "telemetry"],
    &["connection"],
    &["sources"],
    &["context"],
    &["attempt", "events", "undecodable"],
    &["retained"],
    &["autoscaler", "backup", "cluster", "external_metrics", "jetstream", "uninstall"],
    &["convert"],
];

/// The layers of the NatsCluster controller, lowest first. No area can see the summary conditions or the status.
const CLUSTER_LAYERS: &[&[&str]] = &[
    &["observed", "refusals"],
    &["backup", "inventory", "links", "membership", "pki", "rollout", "storage"],
    &["config", "workload"],
    &["rebalance", "tenancy"],
    &["outcome"],
    &["conditions"],
    &["deletion", "observe", "status", "transitions"],
    &["reconcile"],
    &["controller"],
];

const ENGINE_LAYERS: &[&[&str]] = &[
    &["base", "catalogue"],
    &["directory"],
    &["planning"],
    &["peer", "storage"],
    &["runtime"],
    &["machines"],
    &["handle"],
];

/// The layers of a shard, lowest first. A replica can reach the context, but no other replica.
const SHARD_LAYERS: &[&[&str]] = &[
    &["context"],
    &["client"],
    &["replica"],
    &["replicas"],
    &["raft", "upkeep"],
    &["snapshots"],
    &["lifecycle", "long_work"],
    &["input"],
];

/// The layers of a replica, lowest first.
const REPLICA_LAYERS: &[&[&str]] = &[
    &["local"],
    &["clients", "integrity", "log", "recovery"],
    &["leadership"],
    &["reports"],
    &["role", "turn"],
];

/// The layers of the file store, lowest first.
const FILE_STORE_LAYERS: &[&[&str]] =
    &[&["format"], &["files"], &["blocks"], &["query", "runs"], &["checkpoint"], &["recovery"], &["store"]];

/// The directories of the packages that make up the product.
const PRODUCT: [&str; 3] = ["broker/", "crates/", "operator/"];

/// For each top-level module, the modules it imports and the place of the first such import.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// A word or punctuation character, with its line number.
type Token<'a> = (&'a str, usize);

pub(crate) fn check(files: &Files) -> Vec<Finding> {
    let mut findings = check_layers(files, "broker/src/", BROKER_LAYERS);
    findings.extend(check_layers(files, "crates/engine/src/", ENGINE_LAYERS));
    findings.extend(check_layers(files, "crates/engine/src/machines/shard/", SHARD_LAYERS));
    findings.extend(check_layers(files, "crates/engine/src/machines/shard/replica/", REPLICA_LAYERS));
    findings.extend(check_layers(files, "crates/jetstream/src/stream/", STREAM_LAYERS));
    findings.extend(check_layers(files, "crates/jetstream/src/consumer/", CONSUMER_LAYERS));
    findings.extend(check_layers(files, "crates/store/src/stream/file/", FILE_STORE_LAYERS));
    findings.extend(check_layers(files, "operator/src/", OPERATOR_LAYERS));
    findings.extend(check_layers(files, "operator/src/cluster/", CLUSTER_LAYERS));
    findings.extend(source_directories(files).into_iter().flat_map(|root| check_cycles(&graph(files, root))));
    findings
}

/// Each `src` directory of the product, and every directory below it.
fn source_directories(files: &Files) -> BTreeSet<&str> {
    let paths = files.keys().filter(|path| PRODUCT.iter().any(|top| path.starts_with(top)));
    let directories = paths.flat_map(|path| path.match_indices('/').map(|(end, _)| &path[..=end]));
    directories.filter(|directory| directory.contains("/src/") && !directory.contains("/tests/")).collect()
}

fn check_layers(files: &Files, root: &str, layers: &[&[&str]]) -> Vec<Finding> {
    let layer = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let mut findings = Vec::new();
    for (from, imports) in graph(files, root) {
        if layer(from).is_none() {
            findings.push(Finding::error(
                format!("{root}{from}"),
                "module has no layer: add it to xtask/src/tidy/layers.rs",
            ));
            continue;
        }
        for (to, place) in imports.into_iter().filter(|(to, _)| layer(to) >= layer(from)) {
            findings.push(Finding::error(
                place,
                format!("`{from}` imports `{to}`, which is not in a lower layer"),
            ));
        }
    }
    findings
}

fn check_cycles(graph: &Graph<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (from, imports) in graph {
        for (to, place) in imports {
            if let Some(back) = find_path(graph, to, from, &mut BTreeSet::new()) {
                findings.push(Finding::error(place, format!("import cycle: {from} -> {back}")));
            }
        }
    }
    findings
}

fn find_path<'a>(graph: &Graph<'a>, from: &'a str, to: &str, seen: &mut BTreeSet<&'a str>) -> Option<String> {
    if from == to {
        return Some(to.to_owned());
    }
    if !seen.insert(from) {
        return None;
    }
    let rest = graph.get(from)?.keys().find_map(|next| find_path(graph, next, to, seen))?;
    Some(format!("{from} -> {rest}"))
}

fn graph<'a>(files: &'a Files, root: &str) -> Graph<'a> {
    let sources: Vec<_> =
        files.iter().filter_map(|(path, text)| Some((path, module_path(path, root)?, text))).collect();
    let mut graph: Graph<'a> = sources.iter().map(|(_, module, _)| (module[0], BTreeMap::new())).collect();
    let mut owners: BTreeMap<&str, &str> = graph.keys().map(|module| (*module, *module)).collect();
    let parent =
        [format!("{root}lib.rs"), format!("{root}mod.rs"), format!("{}.rs", root.trim_end_matches('/'))];
    let parent = tokens(parent.iter().find_map(|path| files.get(path)).map_or("", String::as_str));
    for statement in parent.split(|token| token.0 == ";") {
        let words = statement.iter().map(|token| token.0).skip_while(|word| *word != "use").skip(1);
        let is_own_path = |word: &str| word == "self" || (word == "crate" && root.ends_with("src/"));
        let mut words = words.filter(|word| word.starts_with(is_word) && !is_own_path(word));
        if let Some(module) = words.next().filter(|word| graph.contains_key(word)) {
            for word in words {
                owners.entry(word).or_insert(module);
            }
        }
    }
    let parents = root.split_once("src/").map_or("", |(_, parents)| parents).split_terminator('/');
    let absolute: Vec<&str> =
        ["crate"].into_iter().chain(parents).flat_map(|name| [name, ":", ":"]).collect();
    for (path, module, text) in sources {
        for (name, line) in root_names(&tokens(text), &absolute, module.len()) {
            if let Some(to) = owners.get(name).filter(|to| **to != module[0]) {
                graph.entry(module[0]).or_default().entry(to).or_insert_with(|| format!("{path}:{line}"));
            }
        }
    }
    graph
}

/// The module path of a source file. `None` for `root`'s own file, tests and files outside `root`.
fn module_path<'a>(path: &'a str, root: &str) -> Option<Vec<&'a str>> {
    let module: Vec<_> =
        path.strip_prefix(root)?.strip_suffix(".rs")?.trim_end_matches("/mod").split('/').collect();
    let is_test = module.iter().any(|name| *name == "tests" || name.ends_with("_tests"));
    (!matches!(module[0], "lib" | "main" | "mod") && !is_test).then_some(module)
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Tokenizes formatted source up to its inline test module, without comment lines.
fn tokens(text: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    for (index, line) in text.lines().take_while(|line| *line != "mod tests {").enumerate() {
        let mut rest = line.trim_start();
        if rest.starts_with("//") {
            continue;
        }
        while let Some(first) = rest.chars().next() {
            let end = rest.find(|c| !is_word(c)).unwrap_or(rest.len()).max(first.len_utf8());
            tokens.push((&rest[..end], index + 1));
            rest = rest[end..].trim_start();
        }
    }
    tokens
}

/// The names in the root that a module at this depth refers to. `absolute` is the root's path, as tokens.
fn root_names<'a>(tokens: &[Token<'a>], absolute: &[&str], depth: usize) -> Vec<Token<'a>> {
    let prefixes = [absolute.to_vec(), ["super", ":", ":"].repeat(depth)];
    let mut names = Vec::new();
    // The end of `super::super::` is not a path of its own.
    for start in (0..tokens.len()).filter(|start| *start < 3 || tokens[start - 3].0 != "super") {
        let rest = &tokens[start..];
        let Some(prefix) = prefixes
            .iter()
            .find(|prefix| rest.iter().map(|token| &token.0).take(prefix.len()).eq(prefix.iter()))
        else {
            continue;
        };
        let (mut nesting, mut starts_path) = (0, true);
        for token in &rest[prefix.len()..] {
            match token.0 {
                "{" => nesting += 1,
                "}" => nesting -= 1,
                _ if starts_path => names.push(*token),
                _ => {}
            }
            if nesting <= 0 {
                break;
            }
            starts_path = nesting == 1 && matches!(token.0, "{" | ",");
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(texts: &[(&str, &str)]) -> Files {
        texts.iter().map(|(path, text)| (format!("src/{path}"), (*text).to_owned())).collect()
    }

    #[test]
    fn only_lower_layers_may_be_imported() {
        for (text, errors) in [
            ("use crate::low::{a, high};", 0),
            ("use super::high;", 0),
            ("// crate::high\nmod tests {\nuse crate::high;", 0),
            ("use crate::high::A;", 1),
            ("fn f() { super::super::peer::f() }", 1),
            ("use crate::{\nlow::{a, b},\nhigh, peer::C};", 2),
        ] {
            let files = files(&[("low.rs", ""), ("mid/a.rs", text), ("peer/mod.rs", ""), ("high.rs", "")]);
            assert_eq!(
                check_layers(&files, "src/", &[&["low"], &["mid", "peer"], &["high"]]).len(),
                errors,
                "{text}"
            );
        }
        assert_eq!(check_layers(&files(&[("new.rs", "")]), "src/", &[])[0].place, "src/new");
    }

    #[test]
    fn layers_apply_inside_a_module() {
        for (text, errors) in
            [("use crate::high;", 0), ("use crate::outer::high::A;", 1), ("use super::super::high;", 1)]
        {
            let files =
                files(&[("outer/mod.rs", "use high::A;"), ("outer/low/a.rs", text), ("outer/high.rs", "")]);
            assert_eq!(check_layers(&files, "src/outer/", &[&["low"], &["high"]]).len(), errors, "{text}");
        }
    }

    #[test]
    fn every_directory_of_the_product_is_checked_for_cycles() {
        for (directory, parent, back, errors) in [
            ("crates/new/src/x/y", "/mod.rs", "use super::A;", 2),
            ("broker/cli/src/x", ".rs", "use crate::x::A;", 2),
            ("crates/new/src/x/y", "/mod.rs", "use super::Own;", 0),
            ("crates/new/src/x/y", "/mod.rs", "use super::super::a;", 0),
            ("testing/sim/src/x", "/mod.rs", "use super::A;", 0),
        ] {
            let texts =
                [(parent, "pub use self::a::A; struct Own;"), ("/a.rs", "use super::b;"), ("/b.rs", back)];
            let files = texts.map(|(name, text)| (format!("{directory}{name}"), text.to_owned()));
            assert_eq!(check(&Files::from(files)).len(), errors, "{directory}: {back}");
        }
    }

    #[test]
    fn cycles_are_found_through_re_exports() {
        let mut texts = [
            ("lib.rs", "pub use a::{A, B};"),
            ("a.rs", "use super::b;"),
            ("b/x.rs", "use crate::c;"),
            ("c.rs", ""),
        ];
        assert_eq!(check_cycles(&graph(&files(&texts), "src/")), []);
        texts[3].1 = "use crate::B;";
        assert_eq!(
            check_cycles(&graph(&files(&texts), "src/"))[0],
            Finding::error("src/a.rs:1", "import cycle: a -> b -> c -> a")
        );
    }
}
