//! Tests cut-overs and fall-backs.
