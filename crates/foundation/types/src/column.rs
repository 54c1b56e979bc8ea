//! Defines column vectors, the in-memory format for vectorized execution.

use bytes::Bytes;

use crate::{Datum, Decimal, Time, TimeKind};

/// The values of one column for a batch of rows.
#[derive(Debug, Clone)]
pub struct Column {
    pub values: Values,
    /// One flag per row that marks NULLs, whose slots in `values` are arbitrary. Empty if no row is marked.
    nulls: Vec<bool>,
}

/// The typed storage of a column vector. Except in `Datums`, NULLs are tracked separately.
#[derive(Debug, Clone)]
pub enum Values {
    Int(Vec<i64>),
    UInt(Vec<u64>),
    Double(Vec<f64>),
    /// Decimals that share one scale and whose unscaled values fit in `i128`.
    Decimal {
        unscaled: Vec<i128>,
        scale: u8,
    },
    /// Dates and times in the packed format of [`Time`].
    Time {
        packed: Vec<u64>,
        kind: TimeKind,
        fsp: u8,
    },
    Text(StringVector),
    /// The fallback for mixed types and for types without a specialized vector. NULLs are stored inline.
    Datums(Vec<Datum>),
}

/// The maximum total size of strings that are copied into one buffer. Larger sets of strings remain datums,
/// which share their original memory.
const MAX_TEXTS: usize = 16 << 20;

/// A vector of strings, stored as slices of one buffer.
#[derive(Debug, Clone, Default)]
pub struct StringVector {
    pub data: Bytes,
    /// The start and end offset of each string in `data`.
    pub places: Vec<(u32, u32)>,
}

impl StringVector {
    #[inline]
    pub fn get(&self, at: usize) -> &[u8] {
        let (start, end) = self.places[at];
        &self.data[start as usize..end as usize]
    }
}

/// The location of a row in a chunked column, as (chunk index, row index). [`NO_ROW`] stands for a row of
/// NULLs.
pub type ChunkRowIndex = (u32, u32);

pub const NO_ROW: ChunkRowIndex = (u32::MAX, u32::MAX);

impl Column {
    pub fn new(values: Values) -> Column {
        Column {
            values,
            nulls: Vec::new(),
        }
    }

    /// Creates a column with NULL flags. `nulls` must be empty or have one flag per value.
    pub fn with_nulls(values: Values, nulls: Vec<bool>) -> Column {
        debug_assert!(nulls.is_empty() || nulls.len() == values.len());
        Column { values, nulls }
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn nulls(&self) -> &[bool] {
        &self.nulls
    }

    pub fn may_have_nulls(&self) -> bool {
        !self.nulls.is_empty() || matches!(self.values, Values::Datums(_))
    }

    #[inline]
    pub fn is_null(&self, at: usize) -> bool {
        match &self.values {
            Values::Datums(datums) => datums[at] == Datum::Null,
            _ => self.nulls.get(at).is_some_and(|null| *null),
        }
    }

    /// Returns the value of row `at`.
    pub fn datum(&self, at: usize) -> Datum {
        if self.is_null(at) {
            return Datum::Null;
        }
        match &self.values {
            Values::Int(values) => Datum::Int(values[at]),
            Values::UInt(values) => Datum::UInt(values[at]),
            Values::Double(values) => Datum::Double(values[at]),
            Values::Decimal { unscaled, scale } => Datum::Decimal(Decimal::of_unscaled(unscaled[at], *scale)),
            Values::Time { packed, kind, fsp } => Datum::Time(Time::of_packed(packed[at], *kind, *fsp)),
            Values::Text(texts) => {
                let (start, end) = texts.places[at];
                Datum::Bytes(texts.data.slice(start as usize..end as usize))
            }
            Values::Datums(datums) => datums[at].clone(),
        }
    }

    /// Builds a column from datums, using a typed vector if one fits all of them.
    pub fn of_datums(datums: Vec<Datum>) -> Column {
        let Some(first) = datums.iter().find(|datum| !datum.is_null()) else {
            return Column::new(Values::Datums(datums));
        };
        let mut column = Column::new(Values::with_form_of(first, datums.len()));
        if matches!(column.values, Values::Datums(_)) {
            return Column::new(Values::Datums(datums));
        }
        if let Values::Text(texts) = &mut column.values {
            let mut data = Vec::new();
            for datum in &datums {
                match datum {
                    Datum::Bytes(text) if data.len() + text.len() <= MAX_TEXTS => {
                        data.extend_from_slice(text);
                    }
                    Datum::Null => {}
                    _ => return Column::new(Values::Datums(datums)),
                }
            }
            texts.data = data.into();
        }
        let mut end = 0;
        for datum in datums {
            if let (Values::Text(texts), Datum::Bytes(text)) = (&mut column.values, &datum) {
                let start = end;
                end += text.len() as u32;
                texts.places.push((start, end));
                column.count_value();
            } else {
                column.push(datum);
            }
        }
        column
    }

    /// Appends a value. If it does not fit the vector's type, the whole column is converted to `Datums`.
    pub fn push(&mut self, datum: Datum) {
        match (&mut self.values, datum) {
            (Values::Datums(datums), datum) => return datums.push(datum),
            (_, Datum::Null) => return self.push_null(),
            (Values::Int(values), Datum::Int(value)) => values.push(value),
            (Values::UInt(values), Datum::UInt(value)) => values.push(value),
            (Values::Double(values), Datum::Double(value)) => values.push(value),
            (Values::Decimal { unscaled, scale }, Datum::Decimal(value))
                if value.scale() == *scale && value.to_unscaled().is_some() =>
            {
                unscaled.extend(value.to_unscaled());
            }
            (Values::Time { packed, kind, fsp }, Datum::Time(value))
                if (value.kind(), value.fsp()) == (*kind, *fsp) && !value.is_repeated() =>
            {
                packed.push(value.to_packed());
            }
            (_, datum) => {
                let mut datums: Vec<Datum> = (0..self.len()).map(|at| self.datum(at)).collect();
                datums.push(datum);
                *self = Column::new(Values::Datums(datums));
                return;
            }
        }
        self.count_value();
    }

    /// Updates the NULL flags after one non-NULL value was pushed directly to `values`.
    #[inline]
    pub fn count_value(&mut self) {
        if !self.nulls.is_empty() {
            self.nulls.push(false);
        }
    }

    /// Updates the NULL flags after any number of non-NULL values were pushed directly to `values`.
    pub fn count_values(&mut self) {
        if !self.nulls.is_empty() {
            self.nulls.resize(self.values.len(), false);
        }
    }

    pub fn push_null(&mut self) {
        let before = self.len();
        match &mut self.values {
            Values::Datums(datums) => return datums.push(Datum::Null),
            Values::Int(values) => values.push(0),
            Values::UInt(values) => values.push(0),
            Values::Double(values) => values.push(0.0),
            Values::Decimal { unscaled, .. } => unscaled.push(0),
            Values::Time { packed, .. } => packed.push(0),
            Values::Text(texts) => texts.places.push((0, 0)),
        }
        if self.nulls.is_empty() {
            self.nulls.resize(before, false);
        }
        self.nulls.push(true);
    }

    /// Returns a column with the values of the given rows, in the given order.
    pub fn take(&self, rows: &[u32]) -> Column {
        fn of<T: Clone>(values: &[T], rows: &[u32]) -> Vec<T> {
            rows.iter().map(|at| values[*at as usize].clone()).collect()
        }
        let values = match &self.values {
            Values::Int(values) => Values::Int(of(values, rows)),
            Values::UInt(values) => Values::UInt(of(values, rows)),
            Values::Double(values) => Values::Double(of(values, rows)),
            Values::Decimal { unscaled, scale } => Values::Decimal {
                unscaled: of(unscaled, rows),
                scale: *scale,
            },
            Values::Time { packed, kind, fsp } => Values::Time {
                packed: of(packed, rows),
                kind: *kind,
                fsp: *fsp,
            },
            Values::Text(texts) => Values::Text(StringVector {
                data: texts.data.clone(),
                places: of(&texts.places, rows),
            }),
            Values::Datums(datums) => Values::Datums(of(datums, rows)),
        };
        let nulls = match self.nulls.is_empty() {
            true => Vec::new(),
            false => of(&self.nulls, rows),
        };
        Column { values, nulls }
    }

    /// Builds a column from the rows at `places` in the chunks `pieces`.
    pub fn gather(pieces: &[&Column], places: &[ChunkRowIndex]) -> Column {
        let form = pieces.iter().find(|piece| !piece.is_empty());
        let alike = |other: &&Column| form.is_some_and(|form| form.values.has_form_of(&other.values));
        let fits = || match form.map(|form| &form.values) {
            Some(Values::Text(_)) => pieces.len() == 1 || text_bytes(pieces, places) <= MAX_TEXTS,
            _ => true,
        };
        if !pieces.iter().filter(|piece| !piece.is_empty()).all(alike) || !fits() {
            let datum = |place: &ChunkRowIndex| match *place {
                NO_ROW => Datum::Null,
                (piece, at) => pieces[piece as usize].datum(at as usize),
            };
            return Column::new(Values::Datums(places.iter().map(datum).collect()));
        }
        let nulls = match pieces.iter().any(|piece| piece.may_have_nulls()) || places.contains(&NO_ROW) {
            true => places
                .iter()
                .map(|place| *place == NO_ROW || pieces[place.0 as usize].is_null(place.1 as usize))
                .collect(),
            false => Vec::new(),
        };
        macro_rules! values {
            ($form:path, $none:expr) => {
                places
                    .iter()
                    .map(|place| match *place {
                        NO_ROW => $none,
                        (piece, at) => match &pieces[piece as usize].values {
                            $form(values) => values[at as usize],
                            _ => $none,
                        },
                    })
                    .collect()
            };
        }
        let values = match form.map(|form| &form.values) {
            None => Values::Datums(vec![Datum::Null; places.len()]),
            Some(Values::Int(_)) => Values::Int(values!(Values::Int, 0)),
            Some(Values::UInt(_)) => Values::UInt(values!(Values::UInt, 0)),
            Some(Values::Double(_)) => Values::Double(values!(Values::Double, 0.0)),
            Some(Values::Decimal { scale, .. }) => Values::Decimal {
                unscaled: places
                    .iter()
                    .map(
                        |place| match pieces.get(place.0 as usize).map(|piece| &piece.values) {
                            Some(Values::Decimal { unscaled, .. }) => unscaled[place.1 as usize],
                            _ => 0,
                        },
                    )
                    .collect(),
                scale: *scale,
            },
            Some(Values::Time { kind, fsp, .. }) => Values::Time {
                packed: places
                    .iter()
                    .map(
                        |place| match pieces.get(place.0 as usize).map(|piece| &piece.values) {
                            Some(Values::Time { packed, .. }) => packed[place.1 as usize],
                            _ => 0,
                        },
                    )
                    .collect(),
                kind: *kind,
                fsp: *fsp,
            },
            Some(Values::Text(_)) => Values::Text(gathered_texts(pieces, places)),
            Some(Values::Datums(_)) => Values::Datums(
                places
                    .iter()
                    .map(|place| match pieces.get(place.0 as usize) {
                        Some(piece) => piece.datum(place.1 as usize),
                        None => Datum::Null,
                    })
                    .collect(),
            ),
        };
        let nulls = if matches!(values, Values::Datums(_)) {
            Vec::new()
        } else {
            nulls
        };
        Column { values, nulls }
    }

    /// Copies the strings to a new buffer if they use at most half of their current one, so that the larger
    /// buffer can be freed.
    pub fn compact(&mut self) {
        let Values::Text(texts) = &mut self.values else {
            return;
        };
        let used: usize = texts
            .places
            .iter()
            .map(|(start, end)| (end - start) as usize)
            .sum();
        if used * 2 > texts.data.len() {
            return;
        }
        let mut data = Vec::with_capacity(used);
        for (start, end) in &mut texts.places {
            let from = data.len() as u32;
            data.extend_from_slice(&texts.data[*start as usize..*end as usize]);
            (*start, *end) = (from, data.len() as u32);
        }
        texts.data = data.into();
    }

    /// Returns the approximate memory usage in bytes.
    pub fn memory_bytes(&self) -> usize {
        let values = match &self.values {
            Values::Int(values) => values.len() * 8,
            Values::UInt(values) => values.len() * 8,
            Values::Double(values) => values.len() * 8,
            Values::Decimal { unscaled, .. } => unscaled.len() * 16,
            Values::Time { packed, .. } => packed.len() * 8,
            Values::Text(texts) => texts.places.len() * 8 + texts.data.len(),
            Values::Datums(datums) => datums.iter().map(Datum::memory_bytes).sum(),
        };
        values + self.nulls.len()
    }
}

impl Values {
    fn len(&self) -> usize {
        match self {
            Values::Int(values) => values.len(),
            Values::UInt(values) => values.len(),
            Values::Double(values) => values.len(),
            Values::Decimal { unscaled, .. } => unscaled.len(),
            Values::Time { packed, .. } => packed.len(),
            Values::Text(texts) => texts.places.len(),
            Values::Datums(datums) => datums.len(),
        }
    }

    /// Creates an empty vector of the type that suits `datum`.
    fn with_form_of(datum: &Datum, capacity: usize) -> Values {
        match datum {
            Datum::Int(_) => Values::Int(Vec::with_capacity(capacity)),
            Datum::UInt(_) => Values::UInt(Vec::with_capacity(capacity)),
            Datum::Double(_) => Values::Double(Vec::with_capacity(capacity)),
            Datum::Decimal(decimal) => Values::Decimal {
                unscaled: Vec::with_capacity(capacity),
                scale: decimal.scale(),
            },
            Datum::Time(time) if !time.is_repeated() => Values::Time {
                packed: Vec::with_capacity(capacity),
                kind: time.kind(),
                fsp: time.fsp(),
            },
            Datum::Bytes(_) => Values::Text(StringVector::default()),
            _ => Values::Datums(Vec::new()),
        }
    }

    fn has_form_of(&self, other: &Values) -> bool {
        match (self, other) {
            (Values::Decimal { scale, .. }, Values::Decimal { scale: others, .. }) => scale == others,
            (Values::Time { kind, fsp, .. }, Values::Time { kind: k, fsp: f, .. }) => (kind, fsp) == (k, f),
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

fn text_at<'a>(pieces: &[&'a Column], place: &ChunkRowIndex) -> &'a [u8] {
    match pieces.get(place.0 as usize).map(|piece| &piece.values) {
        Some(Values::Text(texts)) => texts.get(place.1 as usize),
        _ => &[],
    }
}

fn text_bytes(pieces: &[&Column], places: &[ChunkRowIndex]) -> usize {
    places.iter().map(|place| text_at(pieces, place).len()).sum()
}

fn gathered_texts(pieces: &[&Column], places: &[ChunkRowIndex]) -> StringVector {
    if let [only] = pieces
        && let Values::Text(texts) = &only.values
    {
        // If all strings come from one chunk of the column, the result can share that chunk's buffer.
        let place = |place: &ChunkRowIndex| match *place {
            NO_ROW => (0, 0),
            (_, at) => texts.places[at as usize],
        };
        return StringVector {
            data: texts.data.clone(),
            places: places.iter().map(place).collect(),
        };
    }
    let mut data = Vec::with_capacity(text_bytes(pieces, places));
    let places = places
        .iter()
        .map(|place| {
            let start = data.len() as u32;
            data.extend_from_slice(text_at(pieces, place));
            (start, data.len() as u32)
        })
        .collect();
    StringVector {
        data: data.into(),
        places,
    }
}
