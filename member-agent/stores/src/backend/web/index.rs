//! Finds the entries of a directory in its HTML index page.
//!
//! Links directly below the page's directory are entries, and those ending in `/` are directories. Links that do not
//! lead below it (parents, sorting, other hosts) are ignored.

use std::collections::{BTreeMap, BTreeSet};

use html5gum::{Token, Tokenizer, naive_next_state};
use percent_encoding::percent_decode_str;
use url::Url;

const HAS_QUERY: &str = "the index page links to it only with a query";
const ONLY_BELOW: &str = "the index page links to something in this directory, but not to the directory";

/// A file or directory that an index page shows to exist.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Child {
    pub(super) name: String,
    pub(super) is_directory: bool,
    /// Why it cannot be fetched, if the page has no plain link to it.
    pub(super) obstacle: Option<&'static str>,
}

/// The `href` of an element.
struct Link {
    element: Vec<u8>,
    href: String,
}

/// Percent-decodes a URL segment.
pub(super) fn decoded(part: &str) -> String {
    percent_decode_str(part).decode_utf8_lossy().into_owned()
}

/// The links of a page, without those in comments and scripts.
fn links(html: &[u8]) -> Vec<Link> {
    let mut links = Vec::new();
    let mut tokens = Tokenizer::new(html);
    while let Some(Ok(token)) = tokens.next() {
        let Token::StartTag(tag) = token else { continue };
        // No scripts run here, so the contents of `noscript` are markup.
        if let Some(state) = naive_next_state(&tag.name).filter(|_| tag.name != b"noscript" && !tag.self_closing) {
            tokens.set_state(state);
        }
        if let Some(href) = tag.attributes.get(b"href".as_slice()) {
            links.push(Link { href: String::from_utf8_lossy(&href.value).into_owned(), element: tag.name.0 });
        }
    }
    links
}

/// The names that lead to `target` from the directory of `page`. They are compared decoded, because servers differ in
/// which characters they escape.
fn names_below(page: &Url, target: &Url) -> Option<Vec<String>> {
    let names = |path: &str| Vec::from_iter(path.split('/').filter(|name| !name.is_empty()).map(decoded));
    let (directory, _) = page.path().rsplit_once('/')?;
    let is_same_server = (page.host(), page.port()) == (target.host(), target.port());
    let below = names(target.path()).strip_prefix(names(directory).as_slice())?.to_vec();
    is_same_server.then_some(below)
}

/// The entries of the directory at `url`, whose index page `html` came from `final_url` after any redirects.
pub(super) fn children(url: &Url, final_url: &Url, html: &[u8]) -> BTreeSet<Child> {
    let (bases, links): (Vec<_>, Vec<_>) = links(html).into_iter().partition(|link| link.element == b"base");
    let base = bases.first().and_then(|base| final_url.join(&base.href).ok()).unwrap_or_else(|| final_url.clone());
    let mut children = BTreeSet::new();
    let mut unfollowed = BTreeMap::new();
    for Link { element, href } in links {
        // Such a link leads to the page itself, which may have a file's name after a redirect.
        if href.is_empty() || href.starts_with(['?', '#']) {
            continue;
        }
        let Ok(target) = base.join(&href) else { continue };
        let names = names_below(final_url, &target).or_else(|| names_below(url, &target)).unwrap_or_default();
        let Some((name, deeper)) = names.split_first() else { continue };
        let is_directory = !deeper.is_empty() || target.path().ends_with('/');
        let obstacle = if deeper.is_empty() { target.query().map(|_| HAS_QUERY) } else { Some(ONLY_BELOW) };
        let child = Child { name: name.clone(), is_directory, obstacle };
        if obstacle.is_none() {
            children.insert(child);
        } else if element == b"a" {
            // Other elements name the page's own styles and icons.
            unfollowed.insert(name.clone(), child);
        }
    }
    for child in &children {
        unfollowed.remove(&child.name);
    }
    children.extend(unfollowed.into_values());
    children
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The children of `/data/a+b/`, with `/` after a directory and `!` after one that is not followed.
    fn found(final_url: &str, html: &str) -> String {
        let url = Url::parse("https://host/data/a+b/").unwrap();
        let show = |Child { name, is_directory, obstacle }| {
            format!("{name}{}{}", if is_directory { "/" } else { "" }, obstacle.map_or("", |_| "!"))
        };
        Vec::from_iter(children(&url, &url.join(final_url).unwrap(), html.as_bytes()).into_iter().map(show)).join(",")
    }

    #[test]
    fn every_valid_link_to_a_child_is_followed_or_reported() {
        for (html, expected) in [
            (r#"<a href="a"><A HREF='b'><a href=c><a href = "d"><a title=">" href=" e ">"#, "a,b,c,d,e"),
            (r#"<a href="a&#43;b"><a href="&eacute;&#x27;"><a href="x%20y"><a href="x y#top">"#, "a+b,x y,é'"),
            ("<a href=/data/a%2Bb/sub/><a href=sub/deep><a href=sub/?C=M><a href=http://host/data/a+b/f>", "f,sub/"),
            ("<a href=../><a href=?C=M><a href=#top><a href=//other/data/a+b/x><a href=mailto:me@host>", ""),
            ("<!-- <a href=old> --><script>'<a href=js><!--'</script>href='text' <a data-href='x' href=a>", "a"),
            ("<title>a<b</title><noscript><a href=a></noscript>", "a"),
            ("<base href=/data/><a href=a+b/a><a href=beside>", "a"),
            ("<a href=f?download=1><a href=sub/deep><link href=theme/style.css>", "f!,sub/!"),
        ] {
            assert_eq!(found("", html), expected, "{html}");
        }
    }

    #[test]
    fn links_are_resolved_against_the_page_that_a_redirect_leads_to() {
        let html = "<a href=a><a href=/pub/b><a href=https://host/data/a+b/c><a href=?C=M><a href=../up>";
        assert_eq!(found("https://mirror/pub/index.html", html), "a,b,c");
    }
}
