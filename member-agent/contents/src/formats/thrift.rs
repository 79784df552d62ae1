//! Measures the schema in a Parquet footer, and takes out its row groups, before the library decodes it.
//!
//! The library follows nested groups by recursion, and gives each column a copy of the names above it. A small footer
//! could therefore overflow the stack or fill the memory, and either would end the agent.

use super::header::{MAX_COLUMNS, too_many_columns};
use crate::error::Unread;

const MAX_DEPTH: usize = 100;
/// The limit on the total bytes of the paths of all schema elements. Each name in a path counts with `NAME_OVERHEAD`.
const MAX_PATH_BYTES: u64 = 32 << 20;
const NAME_OVERHEAD: u64 = 32;

// The types of Thrift's compact protocol.
const TRUE: u8 = 1;
const FALSE: u8 = 2;
const BYTE: u8 = 3;
const I16: u8 = 4;
const I32: u8 = 5;
const I64: u8 = 6;
const DOUBLE: u8 = 7;
const BINARY: u8 = 8;
const LIST: u8 = 9;
const SET: u8 = 10;
const STRUCT: u8 = 12;

// The ids of the fields `FileMetaData.schema`, `SchemaElement.name` and `SchemaElement.num_children`.
const SCHEMA: i64 = 2;
const NAME: i64 = 4;
const CHILDREN: i64 = 5;
// The ids of the fields `FileMetaData.row_groups` and `RowGroup.num_rows`.
const ROW_GROUPS: i64 = 4;
const ROWS: i64 = 3;

pub(super) const DAMAGED: &str = "its Parquet footer is damaged";

/// Refuses a footer whose schema is too deep or too large to be decoded.
pub(crate) fn check_schema(footer: &[u8]) -> Result<(), Unread> {
    let damaged = || Unread::invalid(DAMAGED);
    let mut input = Input(footer);
    let mut id = 0;
    while let Some(kind) = input.field(&mut id).ok_or_else(damaged)? {
        if id == SCHEMA {
            return check_elements(&mut input);
        }
        input.skip(kind, 0).ok_or_else(damaged)?;
    }
    Err(damaged())
}

/// Returns the footer with an empty list of row groups, and the number of rows that they had.
///
/// Row groups are most of a footer. Their statistics are values of rows, and some writers add fields to them that the
/// library refuses, although other readers accept the file.
pub(super) fn without_row_groups(footer: &[u8]) -> Option<(Vec<u8>, u64)> {
    let mut input = Input(footer);
    let mut field_id = 0;
    while let Some(kind) = input.field(&mut field_id)? {
        if (field_id, kind) == (ROW_GROUPS, LIST) {
            let bytes_before = &footer[..footer.len() - input.0.len()];
            let (_, group_count) = input.list()?;
            let rows = (0..group_count).try_fold(0, |rows: u64, _| Some(rows.saturating_add(input.row_group()?)))?;
            // The byte `STRUCT` alone is the header of a list of zero structs.
            return Some(([bytes_before, &[STRUCT], input.0].concat(), rows));
        }
        input.skip(kind, 0)?;
    }
    None
}

/// Checks the number, depth and path lengths of a schema's elements against the limits. The elements are listed depth
/// first, each with the number of its children.
fn check_elements(input: &mut Input<'_>) -> Result<(), Unread> {
    let damaged = || Unread::invalid(DAMAGED);
    let (_, element_count) = input.list().ok_or_else(damaged)?;
    // A column that is a list or a map takes up to four schema elements.
    if element_count > 4 * MAX_COLUMNS as u64 {
        return Err(too_many_columns());
    }
    // For each open group: the children that are still to come, and the length of its path.
    let mut open_groups: Vec<(i64, u64)> = Vec::new();
    let mut total_path_bytes = 0;
    for _ in 0..element_count {
        let (name_bytes, children) = input.element().ok_or_else(damaged)?;
        while open_groups.pop_if(|(children_left, _)| *children_left == 0).is_some() {}
        let mut path_length = name_bytes + NAME_OVERHEAD;
        if let Some((children_left, parent_path_length)) = open_groups.last_mut() {
            *children_left -= 1;
            path_length += *parent_path_length;
        }
        total_path_bytes += path_length;
        open_groups.extend((children > 0).then_some((children, path_length)));
        if open_groups.len() > MAX_DEPTH || total_path_bytes > MAX_PATH_BYTES {
            return Err(Unread::invalid("its schema is nested too deeply, or its names are too long"));
        }
    }
    Ok(())
}

/// The lengths that the header of a page claims.
pub(super) struct PageLengths {
    /// The header and the compressed contents.
    pub stored: u64,
    pub decompressed: u64,
}

impl PageLengths {
    /// Reads the header at the start of `bytes`. Returns `None` if it is damaged or incomplete.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let mut input = Input(bytes);
        let mut id = 0;
        let (mut decompressed, mut compressed) = (None, None);
        // A field may come twice, and then the library takes the last one.
        while let Some(kind) = input.field(&mut id)? {
            match (id, kind) {
                // `PageHeader.uncompressed_page_size` and `compressed_page_size`.
                (2, I32) => decompressed = u32::try_from(input.signed()?).ok(),
                (3, I32) => compressed = u32::try_from(input.signed()?).ok(),
                (2 | 3, _) => return None,
                _ => input.skip(kind, 0)?,
            }
        }
        let header_length = (bytes.len() - input.0.len()) as u64;
        Some(Self { stored: header_length + u64::from(compressed?), decompressed: decompressed?.into() })
    }
}

/// The unread rest of a message. Each method returns `None` if the message is damaged.
struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// Skips `length` bytes, and returns that length. Returns `None` if fewer are left.
    fn advance(&mut self, length: u64) -> Option<u64> {
        self.0 = self.0.get(usize::try_from(length).ok()?..)?;
        Some(length)
    }

    /// Reads a variable-length integer, which has seven bits in each byte, the lowest first.
    fn unsigned(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Reads a variable-length integer in zigzag encoding, whose lowest bit is the sign.
    fn signed(&mut self) -> Option<i64> {
        let zigzag = self.unsigned()?;
        Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    /// Skips a string, and returns its length.
    fn binary(&mut self) -> Option<u64> {
        let length = self.unsigned()?;
        self.advance(length)
    }

    /// Reads the header of a struct's next field, and returns the field's type, or `Some(None)` at the end of the
    /// struct. `id` must hold the previous field's id, and is updated.
    fn field(&mut self, id: &mut i64) -> Option<Option<u8>> {
        let byte = self.byte()?;
        if byte & 0xf == 0 {
            return Some(None);
        }
        // The high four bits are the distance from the previous id, or zero if the id follows in full.
        *id = if byte >> 4 == 0 { self.signed()? } else { *id + i64::from(byte >> 4) };
        // Reject ids beyond 16 bits. The Parquet library truncates them, so it would see another field than we do.
        i16::try_from(*id).ok().map(|_| Some(byte & 0xf))
    }

    /// Reads the header of a list, and returns the type and the number of its elements.
    fn list(&mut self) -> Option<(u8, u64)> {
        let byte = self.byte()?;
        // The high four bits are the count, or 15 if the count follows separately.
        let count = if byte >> 4 == 0xf { self.unsigned()? } else { u64::from(byte >> 4) };
        Some((byte & 0xf, count))
    }

    /// Reads one schema element, and returns the length of its name and the number of its children.
    fn element(&mut self) -> Option<(u64, i64)> {
        let mut id = 0;
        let mut name_bytes = 0;
        let mut children = 0;
        while let Some(kind) = self.field(&mut id)? {
            match (id, kind) {
                (NAME, BINARY) => name_bytes = self.binary()?,
                (CHILDREN, I32) => children = i32::try_from(self.signed()?).ok()?.into(),
                (NAME | CHILDREN, _) => return None,
                _ => self.skip(kind, 0)?,
            }
        }
        Some((name_bytes, children))
    }

    /// Reads one row group, and returns its number of rows.
    fn row_group(&mut self) -> Option<u64> {
        let mut id = 0;
        let mut rows = None;
        while let Some(kind) = self.field(&mut id)? {
            match (id, kind) {
                (ROWS, I64) => rows = u64::try_from(self.signed()?).ok(),
                _ => self.skip(kind, 0)?,
            }
        }
        rows
    }

    /// Skips one value of the Thrift type `kind`. `depth` counts the lists and structs around it, to bound the
    /// recursion.
    fn skip(&mut self, kind: u8, depth: usize) -> Option<()> {
        if depth > MAX_DEPTH {
            return None;
        }
        match kind {
            TRUE | FALSE => {}
            BYTE => _ = self.byte()?,
            I16 | I32 | I64 => _ = self.unsigned()?,
            DOUBLE => _ = self.advance(8)?,
            BINARY => _ = self.binary()?,
            LIST | SET => {
                let (element_kind, count) = self.list()?;
                // In a list, a boolean takes a byte of its own.
                let element_kind = if matches!(element_kind, TRUE | FALSE) { BYTE } else { element_kind };
                (0..count).try_for_each(|_| self.skip(element_kind, depth + 1))?;
            }
            STRUCT => {
                let mut field_id = 0;
                while let Some(field_kind) = self.field(&mut field_id)? {
                    self.skip(field_kind, depth + 1)?;
                }
            }
            _ => return None,
        }
        Some(())
    }
}
