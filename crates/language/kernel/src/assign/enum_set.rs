//! Assignment to ENUM and SET columns, by member name or by number.

use ilmenite_error::Result;
use ilmenite_types::Datum;

use super::ColumnConverter;
use crate::value;

impl ColumnConverter<'_> {
    fn elems(&self) -> &[String] {
        self.ty.elems.as_deref().unwrap_or_default()
    }

    pub(super) fn member(&self, value: &Datum) -> Result<Datum> {
        let count = self.elems().len() as u64;
        let number = match value {
            Datum::Enum(n) => Some(*n),
            Datum::Bytes(b) => self.ty.member_number(b).or_else(|| {
                // A string that matches no ENUM member name may be a member's index. As in MySQL, the string
                // '0' selects the error value (index 0) without a warning, whereas the number 0 is reported
                // as invalid.
                let text = std::str::from_utf8(b).ok()?;
                text.trim().parse::<u64>().ok().filter(|n| *n <= count)
            }),
            Datum::Json(_) | Datum::Time(_) | Datum::Duration(_) => {
                self.ty.member_number(&value::to_text(value))
            }
            other => u64::try_from(value::to_i128(&self.whole(other), self.ctx)?)
                .ok()
                .filter(|n| (1..=count).contains(n)),
        };
        match number {
            Some(number) => Ok(Datum::Enum(number)),
            None => {
                self.truncated()?;
                Ok(Datum::Enum(0))
            }
        }
    }

    pub(super) fn set(&self, value: &Datum) -> Result<Datum> {
        let count = self.elems().len().min(64) as u32;
        let all = if count == 64 {
            u64::MAX
        } else {
            (1u64 << count) - 1
        };
        let from_text = |text: &[u8]| -> (u64, bool) {
            let mut bits = 0;
            let mut good = true;
            if !text.is_empty() {
                for name in text.split(|b| *b == b',') {
                    match self.ty.member_number(name) {
                        Some(number) => bits |= 1 << (number - 1).min(63),
                        None => good = false,
                    }
                }
            }
            (bits, good)
        };
        let (bits, good) = match value {
            Datum::Set(bits) => (*bits, true),
            Datum::Bytes(b) => match from_text(b) {
                (bits, true) => (bits, true),
                (bits, false) => {
                    let text = std::str::from_utf8(b).unwrap_or_default();
                    match text.trim().parse::<u64>() {
                        Ok(n) if n & !all == 0 => (n, true),
                        _ => (bits, false),
                    }
                }
            },
            Datum::Json(_) | Datum::Time(_) | Datum::Duration(_) => from_text(&value::to_text(value)),
            other => {
                let n = value::to_bits(&self.whole(other), self.ctx)?;
                (n & all, n & !all == 0)
            }
        };
        if !good {
            self.truncated()?;
        }
        Ok(Datum::Set(bits))
    }
}
