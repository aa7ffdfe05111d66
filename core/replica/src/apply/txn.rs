//! Transactions: choice of the branch, checks and execution.
//!
//! All compares, including those of nested transactions, see the state before the transaction. Then every
//! operation of the chosen branches is checked, and only then anything is written. A later failure, such as a
//! put to a key that the transaction has deleted, drops the whole write transaction.

use std::cmp::Ordering;

use stanchion_api::txn::{MAX_MESSAGE_LEVELS, Operation, Txn};
use stanchion_api::{etcdserverpb as pb, mvccpb, quota};
use stanchion_mvcc::{KeyMeta, KeyRange, RangeOptions, RangeResult, ReadTxn, WriteTxn};

use super::damaged::{self, Leases};
use super::error::Failure;
use super::{ApplyError, Deferral, kv};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;

/// Source for ranges and compares: a write transaction or a read transaction.
trait View {
    fn read(&mut self, range: KeyRange<'_>, options: &RangeOptions) -> stanchion_mvcc::Result<RangeResult>;
    /// Revisions and version of a key in the current state.
    fn meta(&self, key: &[u8]) -> stanchion_mvcc::Result<Option<KeyMeta>>;
}

impl View for WriteTxn<'_> {
    fn read(&mut self, range: KeyRange<'_>, options: &RangeOptions) -> stanchion_mvcc::Result<RangeResult> {
        self.range(range, options)
    }

    fn meta(&self, key: &[u8]) -> stanchion_mvcc::Result<Option<KeyMeta>> {
        let meta = self.meta(key);
        self.check_index().map(|()| meta)
    }
}

impl View for ReadTxn {
    fn read(&mut self, range: KeyRange<'_>, options: &RangeOptions) -> stanchion_mvcc::Result<RangeResult> {
        self.range(range, options)
    }

    fn meta(&self, key: &[u8]) -> stanchion_mvcc::Result<Option<KeyMeta>> {
        let meta = self.meta(key);
        self.check_index().map(|()| meta)
    }
}

/// Runs a transaction that contains only ranges. Response headers contain only the revision.
///
/// # Errors
/// [`Failure`].
pub fn read_txn(
    image: &mut ReadTxn,
    request: &pb::TxnRequest,
    deferral: &mut Deferral,
) -> Result<pb::TxnResponse, Failure> {
    let succeeded = all_hold(image, &request.compare, |_, _| None)?;
    let operations = if succeeded { &request.success } else { &request.failure };
    let revision = image.revision();
    let mut responses = Vec::with_capacity(operations.len());
    for operation in operations {
        let Some(Request::RequestRange(request)) = &operation.request else {
            let what = "an operation that is no range, in a transaction that only reads".to_owned();
            return Err(Failure::Refused(ApplyError::Unknown { what }));
        };
        let mut options = kv::range_options(request)?;
        options.revision = image.check_revision_in_txn(options.revision)?;
        let range = KeyRange::from_request(&request.key, &request.range_end);
        let read = image.range_within(range, &options, deferral.bytes_left)?;
        let response = Response::ResponseRange(deferral.response(revision, read)?);
        responses.push(pb::ResponseOp { response: Some(response) });
    }
    Ok(pb::TxnResponse { header: kv::header(revision), succeeded, responses })
}

/// Whether a compare with a single key fails. Ranges are not read, because they can be long.
pub fn fails(image: &mut ReadTxn, compares: &[pb::Compare]) -> bool {
    let mut short = compares.iter().filter(|compare| compare.range_end.is_empty());
    short.any(|compare| matches!(holds(image, compare), Ok(false)))
}

/// Executes a decoded transaction. `row` begins with it, and its nested transactions follow.
///
/// The response ends at the message depth that `front` accepts ([`MAX_MESSAGE_LEVELS`]).
pub(super) fn txn(
    txn: &mut WriteTxn<'_>,
    leases: Leases<'_>,
    row: &[Txn],
    deferral: &mut Deferral,
) -> Result<pb::TxnResponse, Failure> {
    let path = Path::decide(txn, leases, row)?;
    path.walk(|step| match step {
        Step::Run(operation) => check(txn, leases, operation),
        Step::Enter { .. } | Step::Leave { .. } => Ok(()),
    })?;
    // One list of responses per open transaction. At the end, the only element is the response.
    let mut open: Vec<Vec<pb::ResponseOp>> = vec![Vec::with_capacity(1)];
    path.walk(|step| {
        let response = match step {
            Step::Enter { operations } => {
                open.push(Vec::with_capacity(operations));
                return Ok(());
            }
            Step::Run(operation) => execute(txn, leases, operation, deferral)?,
            Step::Leave { succeeded } => {
                let mut responses = open.pop().unwrap_or_default();
                if open.len() > MAX_MESSAGE_LEVELS {
                    responses.clear();
                }
                // Nested transactions have an empty header.
                let header = Some(pb::ResponseHeader::default());
                Response::ResponseTxn(pb::TxnResponse { header, succeeded, responses })
            }
        };
        open.last_mut()
            .expect("the answer's place is never left")
            .push(pb::ResponseOp { response: Some(response) });
        Ok(())
    })?;
    match open.pop().and_then(|mut answer| answer.pop()).and_then(|answer| answer.response) {
        Some(Response::ResponseTxn(answer)) => {
            Ok(pb::TxnResponse { header: kv::header(txn.revision()), ..answer })
        }
        _ => unreachable!("a path begins and ends with a transaction"),
    }
}

/// Chosen branches of a transaction and its nested ones.
struct Path<'r> {
    row: &'r [Txn],
    /// Result of the compares for each transaction in the row; `None` if it is not reached.
    succeeded: Vec<Option<bool>>,
}

/// One step of walking along a [`Path`].
enum Step<'r> {
    /// Start of a transaction with this number of operations.
    Enter { operations: usize },
    /// An operation other than a transaction.
    Run(&'r Request),
    /// End of the innermost transaction.
    Leave { succeeded: bool },
}

impl<'r> Path<'r> {
    fn decide(view: &mut WriteTxn<'_>, leases: Leases<'_>, row: &'r [Txn]) -> Result<Path<'r>, Failure> {
        let mut path = Path { row, succeeded: vec![None; row.len()] };
        path.succeeded[0] = Some(true);
        // Nested transactions follow their parent, so one pass reaches all.
        for (at, txn) in row.iter().enumerate() {
            if path.succeeded[at].is_none() {
                continue;
            }
            path.succeeded[at] =
                Some(all_hold(view, &txn.compare, |view, compare| damaged::holds(view, leases, compare))?);
            for operation in path.operations(at) {
                if let Operation::Nested(inner) = operation {
                    path.succeeded[*inner] = Some(true);
                }
            }
        }
        Ok(path)
    }

    /// Operations of the chosen branch.
    fn operations(&self, at: usize) -> &'r [Operation] {
        if self.succeeded[at] == Some(true) { &self.row[at].success } else { &self.row[at].failure }
    }

    /// Visits the operations in order of execution.
    fn walk(&self, mut visit: impl FnMut(Step<'r>) -> Result<(), Failure>) -> Result<(), Failure> {
        let mut open = vec![(0, self.operations(0).iter())];
        visit(Step::Enter { operations: self.operations(0).len() })?;
        while let Some((at, operations)) = open.last_mut() {
            match operations.next() {
                Some(Operation::Single(Some(operation))) => visit(Step::Run(operation))?,
                Some(Operation::Single(None)) => return Err(ApplyError::KeyNotFound.into()),
                Some(Operation::Nested(inner)) => {
                    open.push((*inner, self.operations(*inner).iter()));
                    visit(Step::Enter { operations: self.operations(*inner).len() })?;
                }
                None => {
                    let succeeded = self.succeeded[*at] == Some(true);
                    open.pop();
                    visit(Step::Leave { succeeded })?;
                }
            }
        }
        Ok(())
    }
}

/// Checks an operation.
fn check(txn: &mut WriteTxn<'_>, leases: Leases<'_>, operation: &Request) -> Result<(), Failure> {
    match operation {
        Request::RequestRange(request) => {
            // Checks only the revision; `count_only` reads no rows.
            let options = RangeOptions { count_only: true, ..kv::range_options(request)? };
            txn.range(KeyRange::single(&[0]), &options)?;
            Ok(())
        }
        Request::RequestPut(request) => Ok(kv::check_put(txn, leases, request)?),
        Request::RequestDeleteRange(request) if request.key.is_empty() => Err(ApplyError::EmptyKey.into()),
        Request::RequestDeleteRange(_) => Ok(()),
        Request::RequestTxn(_) => Err(nested_whole()),
    }
}

fn execute(
    txn: &mut WriteTxn<'_>,
    leases: Leases<'_>,
    operation: &Request,
    deferral: &mut Deferral,
) -> Result<Response, Failure> {
    Ok(match operation {
        Request::RequestRange(request) => Response::ResponseRange(kv::range(txn, request, deferral)?),
        Request::RequestPut(request) => Response::ResponsePut(kv::put(txn, leases, request)?),
        Request::RequestDeleteRange(request) => {
            Response::ResponseDeleteRange(kv::delete_range(txn, request)?)
        }
        Request::RequestTxn(_) => return Err(nested_whole()),
    })
}

/// Error for a nested transaction that is not in a place of its own in the row.
fn nested_whole() -> Failure {
    ApplyError::Unknown { what: "a nested transaction among single operations".to_owned() }.into()
}

/// Whether all compares hold. `despite_damage` tries to decide those that need a damaged row.
fn all_hold<V: View>(
    view: &mut V,
    compares: &[pb::Compare],
    despite_damage: impl Fn(&mut V, &pb::Compare) -> Option<bool>,
) -> Result<bool, Failure> {
    let mut all = Ok(true);
    for compare in compares {
        let decided = match holds(view, compare) {
            Err(failure) if failure.is_damaged_key() => despite_damage(view, compare).ok_or(failure),
            decided => Ok(decided?),
        };
        match decided {
            Ok(true) => {}
            Ok(false) => return Ok(false),
            // A later compare may fail.
            Err(failure) => all = Err(failure),
        }
    }
    all
}

/// Whether a compare holds for every key of its range. An empty range is compared like a missing key.
fn holds(txn: &mut impl View, compare: &pb::Compare) -> Result<bool, Failure> {
    use CompareTarget::{Create, Mod, Version};
    let is_single = !compare.key.is_empty() && compare.range_end.is_empty();
    // The index has these numbers, so the pairs need not be read.
    let keys_only = matches!(CompareTarget::try_from(compare.target), Ok(Create | Mod | Version));
    if is_single && keys_only {
        let numbers = txn.meta(&compare.key)?.map(|meta| mvccpb::KeyValue {
            create_revision: meta.create_revision,
            mod_revision: meta.revision.main,
            version: meta.version,
            ..Default::default()
        });
        return Ok(holds_for(&numbers.unwrap_or_default(), compare));
    }
    let range = KeyRange::from_request(&compare.key, &compare.range_end);
    let rows = txn.read(range, &RangeOptions { keys_only, ..RangeOptions::default() })?.rows;
    if rows.is_empty() {
        let missing = mvccpb::KeyValue::default();
        return Ok(compare.target != CompareTarget::Value as i32 && holds_for(&missing, compare));
    }
    for row in (0..rows.len()).filter_map(|n| rows.get(n)) {
        if !holds_for(&kv::decode(row)?, compare) {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn holds_for(pair: &mvccpb::KeyValue, compare: &pb::Compare) -> bool {
    use {CompareTarget as Target, TargetUnion as Operand};
    let ordering = match (Target::try_from(compare.target), &compare.target_union) {
        (Ok(Target::Version), Some(Operand::Version(it))) => pair.version.cmp(it),
        (Ok(Target::Create), Some(Operand::CreateRevision(it))) => pair.create_revision.cmp(it),
        (Ok(Target::Mod), Some(Operand::ModRevision(it))) => pair.mod_revision.cmp(it),
        (Ok(Target::Lease), Some(Operand::Lease(it))) => pair.lease.cmp(it),
        (Ok(Target::Value), Some(Operand::Value(it))) => pair.value.cmp(it),
        // An operand of another kind counts as zero, or as empty.
        (Ok(Target::Version), _) => pair.version.cmp(&0),
        (Ok(Target::Create), _) => pair.create_revision.cmp(&0),
        (Ok(Target::Mod), _) => pair.mod_revision.cmp(&0),
        (Ok(Target::Lease), _) => pair.lease.cmp(&0),
        (Ok(Target::Value), _) => pair.value.len().cmp(&0),
        // An unknown target compares as equal.
        (Err(_), _) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        // An unknown result counts as true.
        Err(_) => true,
    }
}

/// Whether any branch at any depth contains a put.
pub(super) fn has_put(row: &[Txn]) -> bool {
    let puts = |operation: &Operation| matches!(operation, Operation::Single(Some(Request::RequestPut(_))));
    row.iter().any(|txn| txn.success.iter().chain(&txn.failure).any(puts))
}

/// Cost for the quota: that of the more expensive branch.
pub(super) fn cost(row: &[Txn]) -> u64 {
    let mut costs = vec![0; row.len()];
    // Nested transactions come last in the row, so their costs are computed first.
    for (at, txn) in row.iter().enumerate().rev() {
        let branch = |operations: &[Operation]| -> u64 {
            let one = |operation: &Operation| match operation {
                Operation::Single(Some(Request::RequestPut(put))) => quota::put_cost(put),
                Operation::Single(_) => 0,
                Operation::Nested(inner) => costs[*inner],
            };
            operations.iter().map(one).sum()
        };
        costs[at] = branch(&txn.success).max(branch(&txn.failure));
    }
    costs[0]
}
