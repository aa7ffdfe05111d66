//! Integration tests: common behaviour of both disks, and features of the simulated one.

mod contract;
mod faults;
mod power_cut;
