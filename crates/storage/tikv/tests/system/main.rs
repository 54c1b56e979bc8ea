//! Tests the TiKV engine against fakes of PD and TiKV, and against an `ilmenite store` server.

mod engine;
mod served;
