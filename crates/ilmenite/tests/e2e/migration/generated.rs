//! Runs migrations from random source servers.
