//! The INI dialect of `~/.aws/config`. Unlike in other dialects, quotes and backslashes are ordinary characters, and
//! settings nest by indentation ("Format of the config file", AWS SDKs and Tools Reference Guide).

use std::collections::BTreeMap;

use super::credential::Failure;

/// The settings of one section, by name. A nested setting is called `parent.name`.
pub(super) type Section = BTreeMap<String, String>;

/// Parses `text` into its sections, by their headings. Settings without a value are left out. `path` only names the
/// file in errors.
pub(super) fn parse(path: &str, text: &str) -> Result<BTreeMap<String, Section>, Failure> {
    let mut sections = BTreeMap::<String, Section>::new();
    let mut heading = String::new();
    // The last setting that was not nested: its indentation and, if it has no value, its name.
    let mut outer_setting: Option<(usize, Option<String>)> = None;
    for (index, raw_line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let line = raw_line.trim();
        let depth = raw_line.len() - raw_line.trim_start().len();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        // This is `Some` if the line is indented further than the last outer setting, and so belongs to it.
        let enclosing_setting = outer_setting.clone().filter(|(outer_depth, _)| depth > *outer_depth);
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            heading = name.replace(['"', '\''], "").split_whitespace().collect::<Vec<_>>().join(" ");
            outer_setting = None;
            sections.entry(heading.clone()).or_default();
        } else if let Some((name, value)) = line.split_once(['=', ':']) {
            let mut name = name.trim().to_ascii_lowercase();
            // Cut off a trailing comment, except from a command line, in which `#` and `;` can be arguments.
            let comment_start = [" #", " ;", "\t#", "\t;"].iter().filter_map(|start| value.find(start)).min();
            let value = match comment_start {
                Some(start) if name != "credential_process" => value[..start].trim(),
                _ => value.trim(),
            };
            // Only a setting without a value can be a parent. In all other cases, this line is the new outer setting.
            match enclosing_setting {
                Some((_, Some(parent))) => name = format!("{parent}.{name}"),
                _ => outer_setting = Some((depth, value.is_empty().then(|| name.clone()))),
            }
            sections.entry(heading.clone()).or_default().extend((!value.is_empty()).then(|| (name, value.to_owned())));
        } else if enclosing_setting.is_none() {
            return Err(Failure::refused(format!(
                "line {} of {path} must be `[section]` or `name = value`",
                index + 1
            )));
        }
    }
    Ok(sections)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_nest_and_values_stay_as_written() {
        let text = "# c\r\n[profile  \"a b\"] ; c\r\ns3 =\n  url = http://h#x\nRegion=r # c\nrun = \"a b\" c\\d=\n";
        let expected = [("s3.url", "http://h#x"), ("region", "r"), ("run", "\"a b\" c\\d=")];
        assert_eq!(parse("f", text).unwrap()["profile a b"], expected.map(|(k, v)| (k.into(), v.into())).into());
        assert_eq!(parse("f", "[a]\nsecret").unwrap_err().why, "line 2 of f must be `[section]` or `name = value`");
    }
}
