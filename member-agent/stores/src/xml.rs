//! Picks single elements out of the XML that stores and token services answer with.
//!
//! Whole documents are deserialized instead. These functions are for answers whose shape differs between stores, and
//! which may be cut off or no XML at all. Reading stops at the first malformed place.

use std::borrow::Cow;

use quick_xml::Reader;
use quick_xml::events::Event;

fn reader(xml: &str) -> Reader<&[u8]> {
    let mut reader = Reader::from_str(xml);
    // Some stores quote a key in an error message without escaping it.
    reader.config_mut().allow_dangling_amp = true;
    reader
}

/// The name of the document's root element.
pub(crate) fn root(xml: &str) -> Option<String> {
    let mut reader = reader(xml);
    loop {
        match reader.read_event().ok()? {
            Event::Start(tag) | Event::Empty(tag) => return Some(tag.local_name().into_inner().to_owned()),
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// What stands between the start tag and the end tag of each element called `name`.
pub(crate) fn elements<'a>(xml: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let xml = xml.trim_start_matches('\u{feff}');
    let mut reader = reader(xml);
    std::iter::from_fn(move || {
        loop {
            match reader.read_event().ok()? {
                Event::Start(tag) if tag.local_name().into_inner() == name => {
                    let span = reader.read_to_end(tag.name()).ok()?;
                    return xml.get(span.start as usize..span.end as usize);
                }
                Event::Eof => return None,
                _ => {}
            }
        }
    })
}

/// Decodes the content of an element that holds only text.
pub(crate) fn decode(content: &str) -> Option<Cow<'_, str>> {
    let cdata = content.strip_prefix("<![CDATA[").and_then(|rest| rest.strip_suffix("]]>"));
    cdata.map(Cow::Borrowed).or_else(|| quick_xml::escape::unescape(content).ok())
}

/// The text of the first element called `name`.
pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<Cow<'a, str>> {
    elements(xml, name).next().map(|content| decode(content).unwrap_or(content.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_element_is_found_however_it_is_written() {
        for xml in [
            "<E><Message>a &amp; b</Message></E>",
            "\u{feff}<?xml version=\"1.0\"?>\n<E><Message xml:lang=\"en\">a &#38; b</Message></E>",
            "  <s:E xmlns:s=\"s\"><s:Message><![CDATA[a & b]]></s:Message></s:E>",
            "<E><!-- <Message>no</Message> --><Key>R&D</Key><Message>a & b</Message><Resource>cut o",
        ] {
            assert_eq!(element(xml, "Message").as_deref(), Some("a & b"), "{xml}");
            assert_eq!(root(xml).as_deref(), Some("E"), "{xml}");
        }
        for xml in ["", "Bad Gateway", "{\"Message\": 1}", "<E><Message>cut o", "<E><Messages>a</Messages></E>"] {
            assert_eq!(element(xml, "Message"), None, "{xml}");
        }
    }
}
