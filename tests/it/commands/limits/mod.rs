//! Each limit in `docs/reference/limits.md` refuses an input just beyond its value, in a process
//! whose memory and CPU time are capped.

mod capped;
mod case;
mod table;

mod expressions;
mod files;
mod imports;
mod requests;
mod rules;
