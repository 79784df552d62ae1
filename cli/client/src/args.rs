//! Arguments that several commands read: durations, sizes, pairs and namespaces.

use std::convert::Infallible;
use std::ffi::OsString;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{Arg, ArgAction, Args, Command};
use fluvial_kinds::display::{parse_bytes, parse_duration};
use kube::Client;

/// Returns the program's arguments, adjusted so that `fluvial query` accepts SQL that begins with a `--` comment.
///
/// The parser would take such a statement for an option, so it gets a leading space. Letting the parser accept hyphens
/// in the statement instead would break `-ocsv`.
pub fn command_line() -> Vec<OsString> {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    for word in words.iter_mut().take_while(|word| **word != "--").skip_while(|word| **word != "query") {
        let text = word.to_str().unwrap_or_default();
        let option = text.strip_prefix("--").and_then(|rest| rest.split('=').next());
        // No option has an empty name or white space in its name, so such a word is an SQL comment.
        if option.is_some_and(|name| name.is_empty() || name.contains(char::is_whitespace)) {
            *word = format!(" {text}").into();
        }
    }
    spell_out_human_readable(&mut words);
    words
}

/// Rewrites the `h` of `ls -lh` or `ls -l -h`, which the parser would take for a request for help.
fn spell_out_human_readable(words: &mut Vec<OsString>) {
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let Some(start) = words[..end].iter().position(|word| word == "ls") else { return };
    let has_letter = |word: &OsString, letter: char| {
        let letters = word.to_str().and_then(|text| text.strip_prefix('-'));
        letters.is_some_and(|letters| letters.contains(letter) && letters.chars().all(|one| "hlrR".contains(one)))
    };
    let is_long = words[start..end].iter().any(|word| word == "--long" || has_letter(word, 'l'));
    let Some(index) = (start..end).find(|index| is_long && has_letter(&words[*index], 'h')) else { return };
    let rest = words[index].to_string_lossy().replace('h', "");
    words[index] = "--human-readable".into();
    if rest != "-" {
        words.insert(index, rest.into());
    }
}

/// The `--namespace` argument.
#[derive(Debug, Clone, Args)]
pub struct Namespace {
    /// The namespace. Default: the kubeconfig's.
    #[arg(short, long)]
    pub namespace: Option<String>,
}

impl Namespace {
    /// The namespace that was given, or else the kubeconfig's default.
    pub fn of<'a>(&'a self, client: &'a Client) -> &'a str {
        self.namespace.as_deref().unwrap_or_else(|| client.default_namespace())
    }
}

/// The option to append to a suggested command: ` -n NAMESPACE`, or nothing if that is the `usual` namespace.
pub(crate) fn namespace_flag(namespace: &str, usual: &str) -> String {
    if namespace == usual { String::new() } else { format!(" -n {namespace}") }
}

/// Lets every command take `-n` and `-A`, so that a script or an alias can always pass them. As in kubectl, the two
/// options have no effect on objects that have no namespace.
pub fn accept_namespaces(command: Command) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(accept_namespaces);
    }
    let has_option = |short, long| {
        command.get_arguments().any(|argument| argument.get_short() == Some(short) || argument.get_long() == Some(long))
    };
    // A command with its own -n works in one namespace, so -A would be misleading. `search` is the exception.
    let is_for_one_namespace = has_option('n', "namespace") && command.get_name() != "search";
    let forwards_arguments = command.get_name() == "kubectl";
    if is_for_one_namespace || command.is_hide_set() || forwards_arguments {
        return command;
    }
    let mut missing_options = Vec::new();
    if !has_option('n', "namespace") {
        missing_options.push(Arg::new("any_namespace").short('n').long("namespace"));
    }
    if !has_option('A', "all-namespaces") {
        missing_options.push(Arg::new("any_namespaces").short('A').long("all-namespaces").action(ArgAction::SetTrue));
    }
    command.args(missing_options.into_iter().map(|option| option.hide(true)))
}

/// Parses a duration such as `90s`, `1h30m` or `2w`. A bare number means seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    // The limit of a hundred years ensures that adding the duration to the current time cannot overflow.
    const ALLOWED: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(36_500 * 86_400);
    let parsed = text.parse().ok().map(Duration::from_secs).or_else(|| Some(parse_duration(text)?.unsigned_abs()));
    let invalid = || format!("invalid duration \"{text}\": write 1s to 36500d, such as 90s, 15m, 1h30m or 2w");
    parsed.filter(|duration| ALLOWED.contains(duration)).ok_or_else(invalid)
}

/// Parses a [`duration`] into whole seconds.
pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    duration(text).map(|duration| duration.as_secs())
}

/// Parses a positive size into bytes.
pub fn bytes(text: &str) -> Result<u64, String> {
    let invalid =
        || format!("invalid size \"{text}\": write a positive number of bytes, such as 512Mi, 1.5TiB or 500G");
    parse_bytes(text).filter(|bytes| *bytes > 0).ok_or_else(invalid)
}

/// Extracts the join token from `text`, which is the token alone or the whole command that `fluvial token create`
/// prints.
///
/// Any other text is returned unchanged, to be rejected later. An error from the argument parser would print the text,
/// which may be a secret.
pub fn join_token(text: &str) -> Result<String, Infallible> {
    let words = text.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
    let mut tokens = words.filter(|word| word.starts_with("fluvial."));
    Ok(match (tokens.next(), tokens.next()) {
        (Some(token), None) => token.to_owned(),
        _ => text.to_owned(),
    })
}

/// Parses `KEY=VALUE`. The error does not repeat the input, because the value may be a secret.
pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Parses an address to listen on. `[::]` means all addresses, so on a machine without IPv6 it becomes `0.0.0.0`.
pub fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let mut address: SocketAddr = text.parse().map_err(|_| "must be IP:PORT, such as 10.0.0.1:7462 or [::]:7462")?;
    if address.ip() == Ipv6Addr::UNSPECIFIED && TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_err() {
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
    }
    Ok(address)
}

/// Parses `HOST:PORT`, and adds the brackets around a bare IPv6 address, since a pod's `$(POD_IP):PORT` has none.
pub fn advertised_address(text: &str) -> Result<String, Infallible> {
    let bare_ipv6 = text.rsplit_once(':').filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok());
    Ok(bare_ipv6.map_or_else(|| text.to_owned(), |(host, port)| format!("[{host}]:{port}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_listing_takes_h_for_units() {
        for (line, expected) in [
            ("fluvial ls -lhR ./a", "fluvial ls -lR --human-readable ./a"),
            ("fluvial dataset ls a -h --long", "fluvial dataset ls a --human-readable --long"),
            ("fluvial ls -h", "fluvial ls -h"),
            ("fluvial process a -- ls -lh", "fluvial process a -- ls -lh"),
        ] {
            let mut words: Vec<OsString> = line.split(' ').map(Into::into).collect();
            spell_out_human_readable(&mut words);
            assert_eq!(words, expected.split(' ').collect::<Vec<_>>());
        }
    }

    #[test]
    fn an_advertised_ipv6_address_gets_its_brackets() {
        assert_eq!(advertised_address("fd00::1:7462").unwrap(), "[fd00::1]:7462");
        for complete in ["[fd00::1]:7462", "10.0.0.1:7462", "node:7462"] {
            assert_eq!(advertised_address(complete).unwrap(), complete);
        }
    }

    #[test]
    fn durations_are_read_with_their_unit() {
        for (text, expected) in
            [("90", 90), ("90s", 90), ("15m", 900), ("1h30m", 5400), ("1.5h", 5400), ("1d", 86_400), ("2w", 1_209_600)]
        {
            assert_eq!(seconds(text), Ok(expected));
        }
        for text in ["", "m", "-1m", "0", "0s", "5ms", "1 month", "36501d", "999999999d", "99999999999999999999h"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_read_with_their_unit() {
        for (text, expected) in [
            ("7", 7),
            ("512Mi", 512 << 20),
            ("20GiB", 20 << 30),
            ("1.5 Ti", 3 << 39),
            ("5G", 5_000_000_000),
            ("2kB", 2000),
        ] {
            assert_eq!(bytes(text), Ok(expected));
        }
        for text in ["", "0", "Gi", "-1", "1,5Gi", "10Mbit", "99999999Pi"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn token_is_extracted_from_the_printed_command() {
        for text in [
            "fluvial.a.b",
            " fluvial.a.b\n",
            "fluvial member join --hub https://h:1 --token fluvial.a.b --data-dir DIR\n",
            "fluvial member join --token 'fluvial.a.b'",
        ] {
            assert_eq!(join_token(text).as_deref(), Ok("fluvial.a.b"), "{text}");
        }
        for other in ["", "other", "fluvial.a fluvial.b"] {
            assert_eq!(join_token(other).as_deref(), Ok(other));
        }
    }

    #[test]
    fn pairs_split_at_the_first_equals_sign() {
        assert_eq!(pair("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert_eq!(pair("a="), Ok(("a".into(), String::new())));
        for bad in ["", "a", "=b"] {
            assert!(pair(bad).is_err(), "{bad}");
        }
    }
}
