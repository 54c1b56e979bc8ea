//! The messages inside a coprocessor request and response: a subset of the protocol in pingcap/tipb.
//!
//! The field numbers and constants must match upstream. The messages are declared here instead of in the
//! `proto` crate, so that the SQL layer does not depend on gRPC.

use bytes::Bytes;
use prost::Message;

/// The values of [`Executor::tp`].
pub(crate) mod executor_type {
    pub(crate) const TABLE_SCAN: i32 = 0;
    pub(crate) const INDEX_SCAN: i32 = 1;
    pub(crate) const SELECTION: i32 = 2;
    pub(crate) const AGGREGATION: i32 = 3;
    pub(crate) const TOP_N: i32 = 4;
    pub(crate) const LIMIT: i32 = 5;
}

/// The values of [`Expr::tp`].
pub(crate) mod expr_type {
    pub(crate) const NULL: i32 = 0;
    pub(crate) const INT: i32 = 1;
    pub(crate) const UINT: i32 = 2;
    pub(crate) const DOUBLE: i32 = 4;
    pub(crate) const STRING: i32 = 5;
    pub(crate) const DECIMAL: i32 = 102;
    pub(crate) const DURATION: i32 = 103;
    pub(crate) const COLUMN: i32 = 201;
    pub(crate) const COUNT: i32 = 3001;
    pub(crate) const SUM: i32 = 3002;
    pub(crate) const MIN: i32 = 3004;
    pub(crate) const MAX: i32 = 3005;
    pub(crate) const FIRST: i32 = 3006;
    pub(crate) const FUNCTION: i32 = 10000;
}

/// The values of [`Expr::sig`]. A function with several signatures has one for each operand type, in the
/// order integer, double, decimal, string and duration.
pub(crate) mod signature {
    pub(crate) const LT: [i32; 5] = [100, 101, 102, 103, 105];
    pub(crate) const LE: [i32; 5] = [110, 111, 112, 113, 115];
    pub(crate) const GT: [i32; 5] = [120, 121, 122, 123, 125];
    pub(crate) const GE: [i32; 5] = [130, 131, 132, 133, 135];
    pub(crate) const EQ: [i32; 5] = [140, 141, 142, 143, 145];
    pub(crate) const NE: [i32; 5] = [150, 151, 152, 153, 155];
    pub(crate) const NULL_EQ: [i32; 5] = [160, 161, 162, 163, 165];
    pub(crate) const IS_NULL: [i32; 5] = [3116, 3113, 3111, 3114, 3112];
    pub(crate) const IN: [i32; 5] = [4001, 4002, 4003, 4004, 4006];
    pub(crate) const PLUS: i32 = 203;
    pub(crate) const MINUS: i32 = 207;
    pub(crate) const MULTIPLY: i32 = 210;
    pub(crate) const MOD: i32 = 217;
    pub(crate) const AND: i32 = 3101;
    pub(crate) const OR: i32 = 3102;
    pub(crate) const XOR: i32 = 3103;
    pub(crate) const NOT: i32 = 3104;
    pub(crate) const LIKE: i32 = 4310;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DagRequest {
    /// The operators, starting with the scan. Each one reads the rows of its predecessor.
    #[prost(message, repeated, tag = "2")]
    pub executors: Vec<Executor>,
    /// The columns of the last operator that the response contains.
    #[prost(uint32, repeated, packed = "false", tag = "5")]
    pub output_offsets: Vec<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Executor {
    #[prost(int32, tag = "1")]
    pub tp: i32,
    #[prost(message, optional, tag = "2")]
    pub table_scan: Option<TableScan>,
    #[prost(message, optional, tag = "3")]
    pub index_scan: Option<IndexScan>,
    #[prost(message, optional, tag = "4")]
    pub selection: Option<Selection>,
    #[prost(message, optional, tag = "5")]
    pub aggregation: Option<Aggregation>,
    #[prost(message, optional, tag = "6")]
    pub top_n: Option<TopN>,
    #[prost(message, optional, tag = "7")]
    pub limit: Option<Limit>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TableScan {
    #[prost(message, repeated, tag = "2")]
    pub columns: Vec<ColumnInfo>,
    #[prost(bool, tag = "3")]
    pub desc: bool,
    /// The column id of each part of a common handle. A column that a row lacks is read from that part.
    #[prost(int64, repeated, packed = "false", tag = "4")]
    pub primary_column_ids: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct IndexScan {
    /// All columns of the index, followed by all columns of the row handle.
    #[prost(message, repeated, tag = "3")]
    pub columns: Vec<ColumnInfo>,
    #[prost(bool, tag = "4")]
    pub desc: bool,
    #[prost(int64, repeated, packed = "false", tag = "6")]
    pub primary_column_ids: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ColumnInfo {
    #[prost(int64, tag = "1")]
    pub column_id: i64,
    #[prost(int32, tag = "2")]
    pub tp: i32,
    #[prost(int32, tag = "3")]
    pub collation: i32,
    #[prost(int32, tag = "4")]
    pub column_len: i32,
    #[prost(int32, tag = "5")]
    pub decimal: i32,
    #[prost(int32, tag = "6")]
    pub flag: i32,
    /// The datum for rows that lack the column. If it is empty, the column is NULL in those rows.
    #[prost(bytes = "bytes", tag = "8")]
    pub default_val: Bytes,
    /// Whether the column is the row's integer handle.
    #[prost(bool, tag = "21")]
    pub pk_handle: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Selection {
    #[prost(message, repeated, tag = "1")]
    pub conditions: Vec<Expr>,
}

/// An aggregation. Its columns are the aggregates followed by the grouping keys.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Aggregation {
    #[prost(message, repeated, tag = "1")]
    pub group_by: Vec<Expr>,
    #[prost(message, repeated, tag = "2")]
    pub agg_func: Vec<Expr>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TopN {
    #[prost(message, repeated, tag = "1")]
    pub order_by: Vec<ByItem>,
    #[prost(uint64, tag = "2")]
    pub limit: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ByItem {
    #[prost(message, optional, tag = "1")]
    pub expr: Option<Expr>,
    #[prost(bool, tag = "2")]
    pub desc: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Limit {
    #[prost(uint64, tag = "1")]
    pub limit: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Expr {
    #[prost(int32, tag = "1")]
    pub tp: i32,
    /// A constant or a column's offset, encoded like a datum without its flag byte.
    #[prost(bytes = "bytes", tag = "2")]
    pub val: Bytes,
    #[prost(message, repeated, tag = "3")]
    pub children: Vec<Expr>,
    #[prost(int32, tag = "4")]
    pub sig: i32,
    /// The result type. For a string function, it also has the collation of the comparison.
    #[prost(message, optional, tag = "5")]
    pub field_type: Option<FieldType>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct FieldType {
    #[prost(int32, tag = "1")]
    pub tp: i32,
    #[prost(uint32, tag = "2")]
    pub flag: u32,
    #[prost(int32, tag = "3")]
    pub flen: i32,
    #[prost(int32, tag = "4")]
    pub decimal: i32,
    #[prost(int32, tag = "5")]
    pub collate: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct SelectResponse {
    #[prost(message, optional, tag = "1")]
    pub error: Option<Error>,
    #[prost(message, repeated, tag = "3")]
    pub chunks: Vec<Chunk>,
    /// Numbers whose sum is the number of scanned rows.
    #[prost(int64, repeated, packed = "false", tag = "5")]
    pub output_counts: Vec<i64>,
}

impl SelectResponse {
    pub(crate) fn scanned_rows(&self) -> u64 {
        self.output_counts.iter().map(|count| *count as u64).sum()
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Error {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub msg: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Chunk {
    /// The datums of whole rows, one after another.
    #[prost(bytes = "bytes", tag = "3")]
    pub rows_data: Bytes,
}

/// The response to a checksum request. The request's message is empty, which selects the only algorithm.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ChecksumResponse {
    #[prost(uint64, tag = "1")]
    pub checksum: u64,
    #[prost(uint64, tag = "2")]
    pub total_kvs: u64,
    #[prost(uint64, tag = "3")]
    pub total_bytes: u64,
}
