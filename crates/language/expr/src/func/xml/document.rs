//! Parses an XML fragment into a list of nodes in document order. As in MySQL, a fragment may have several
//! root elements, and entities are not expanded.

use std::ops::Range;

use ilmenite_base::memory::MemoryReservation;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::EvalContext;
use quick_xml::Reader;
use quick_xml::events::{BytesStart, Event};

/// The maximum nesting of elements, which is MySQL's.
const MAX_DEPTH: usize = 254;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum XmlNodeKind {
    Element,
    Attribute,
    Text,
}

pub(super) struct XmlNode {
    pub kind: XmlNodeKind,
    pub parent: usize,
    /// The position after the node's last descendant. An attribute's value is its child.
    pub end: usize,
    pub name: Range<usize>,
    /// The node's bytes, including its tags.
    pub span: Range<usize>,
}

pub(super) struct Document<'x> {
    pub xml: &'x [u8],
    /// The nodes. The first is the unnamed root.
    pub nodes: Vec<XmlNode>,
    _memory: MemoryReservation,
}

/// Returns the length of the XML name at the start of `text`, or 0 if there is none.
pub(super) fn name_len(text: &[u8]) -> usize {
    let fits = |(at, byte): &(usize, &u8)| {
        byte.is_ascii_alphabetic()
            || matches!(byte, b'_' | b':' | 0x80..)
            || (*at > 0 && matches!(byte, b'0'..=b'9' | b'-' | b'.'))
    };
    text.iter().enumerate().take_while(fits).count()
}

impl<'x> Document<'x> {
    /// Returns `None`, with warning 1525, if the XML is malformed.
    pub(super) fn parse(xml: &'x [u8], ctx: &EvalContext) -> Result<Option<Self>> {
        // A tag adds at most itself and the following text, and an attribute itself and its value.
        let max_nodes = 2 + 2 * xml.iter().filter(|byte| matches!(byte, b'<' | b'=')).count();
        let mut document = Document {
            xml,
            _memory: ctx.memory.hold((max_nodes * size_of::<XmlNode>()) as u64)?,
            nodes: Vec::with_capacity(max_nodes),
        };
        let mut reader = Reader::from_reader(xml);
        reader.config_mut().allow_dangling_amp = true;
        let Err(reason) = document.read(&mut reader) else {
            return Ok(Some(document));
        };
        let mut lines = xml[..xml.len() - reader.get_ref().len()].split(|byte| *byte == b'\n');
        let column = lines.next_back().map_or(0, <[u8]>::len) + 1;
        let line = lines.count() + 1;
        ctx.warn(Error::wrong_value(
            "XML",
            format!("parse error at line {line} pos {column}: {reason:.100}"),
        ));
        Ok(None)
    }

    fn read(&mut self, reader: &mut Reader<&'x [u8]>) -> Result<(), String> {
        let len = self.xml.len();
        let (mut open, mut depth) = (self.push(XmlNodeKind::Element, 0, 0..0, 0..len), 0);
        loop {
            let start = len - reader.get_ref().len();
            let event = reader.read_event().map_err(|error| error.to_string())?;
            let end = len - reader.get_ref().len();
            match event {
                Event::Start(_) if depth == MAX_DEPTH => {
                    return Err("the elements are nested too deeply".into());
                }
                Event::Start(tag) => (open, depth) = (self.element(open, &tag, end)?, depth + 1),
                Event::Empty(tag) => _ = self.element(open, &tag, end)?,
                Event::End(_) => {
                    self.nodes[open].end = self.nodes.len();
                    self.nodes[open].span.end = end;
                    (open, depth) = (self.nodes[open].parent, depth - 1);
                }
                Event::Text(text) => self.text(open, self.span_of(text.as_bytes())),
                Event::CData(text) => self.text(open, self.span_of(text.as_bytes())),
                Event::GeneralRef(_) => self.text(open, start..end),
                Event::Eof if depth > 0 => return Err("unexpected END-OF-INPUT".into()),
                Event::Eof => {
                    self.nodes[0].end = self.nodes.len();
                    return Ok(());
                }
                Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
            }
        }
    }

    /// Returns the position of a slice that the reader has borrowed from the XML.
    fn span_of(&self, part: &[u8]) -> Range<usize> {
        let start = part.as_ptr().addr().saturating_sub(self.xml.as_ptr().addr());
        start..start + part.len()
    }

    fn push(&mut self, kind: XmlNodeKind, parent: usize, name: Range<usize>, span: Range<usize>) -> usize {
        let at = self.nodes.len();
        self.nodes.push(XmlNode {
            kind,
            parent,
            end: at + 1,
            name,
            span,
        });
        at
    }

    /// Adds a text node. The reader splits text at entities, so adjacent parts are joined.
    fn text(&mut self, parent: usize, span: Range<usize>) {
        match self.nodes.last_mut() {
            Some(last) if last.kind == XmlNodeKind::Text && last.span.end == span.start => {
                last.span.end = span.end
            }
            _ => _ = self.push(XmlNodeKind::Text, parent, 0..0, span),
        }
    }

    fn name(&self, name: &[u8]) -> Result<Range<usize>, String> {
        match !name.is_empty() && name_len(name) == name.len() {
            true => Ok(self.span_of(name)),
            false => Err("invalid name".into()),
        }
    }

    /// Adds the element whose start tag ends at byte `end`, and its attributes that have a value.
    fn element(&mut self, parent: usize, tag: &BytesStart<'_>, end: usize) -> Result<usize, String> {
        let name = self.name(tag.name().as_ref().as_bytes())?;
        let element = self.push(XmlNodeKind::Element, parent, name.clone(), name.start - 1..end);
        for attribute in tag.html_attributes().with_checks(false) {
            let attribute = attribute.map_err(|error| error.to_string())?;
            let name = self.name(attribute.key.as_ref().as_bytes())?;
            if !self.xml[name.end..].trim_ascii_start().starts_with(b"=") {
                continue;
            }
            let value = self.span_of(attribute.value.as_bytes());
            let is_quoted = matches!(self.xml.get(value.end), Some(b'"' | b'\''));
            if !is_quoted {
                self.name(attribute.value.as_bytes())?;
            }
            let span = name.start..value.end + usize::from(is_quoted);
            let node = self.push(XmlNodeKind::Attribute, element, name, span);
            self.text(node, value);
            self.nodes[node].end = self.nodes.len();
        }
        self.nodes[element].end = self.nodes.len();
        Ok(element)
    }
}
