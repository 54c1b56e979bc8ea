//! The table of stages: for each kind of job, its stages in order and its irreversible step.
//!
//! A job's first step chooses a `JobPlan`. The driver, the rollback and the dry run of a preview then all
//! follow that plan's row. `worker::action` maps each stage to its action. Only this module assigns a job's
//! stage.

use ilmenite_alter::{AlterAction, VerifyLevel};
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use super::stage::JobStage::{self, *};
use super::{Job, JobState};

/// The kind of a job, which determines its stages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobPlan {
    /// The first step publishes the change. A job that has not started also has this plan.
    #[default]
    Instant,
    /// All nodes learn of the change before it is published, as for a new column.
    Prepared,
    Scan,
    Rewrite,
    IndexBuild,
    /// A rewrite whose scan also builds indexes.
    IndexedRewrite,
    /// The rows are copied to a new layout.
    Copy,
    /// An ALTER TABLE that numbers the rows, or copies them to other keys or partitions, or both.
    Rekey,
    /// An EXCHANGE PARTITION that copies the rows of both tables to each other's layout.
    ExchangeCopy,
    Import,
    Script,
    Registered,
}

/// The kind of work that a schema change requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeWorkKind {
    /// Only metadata changes.
    Schema,
    /// All rows are scanned for validation.
    Check,
    /// Index entries are written for every row.
    Build,
    /// Every row is written again.
    Rewrite,
}

/// The condition under which a job enters a group of stages.
#[derive(Debug, Clone, Copy)]
enum When {
    Always,
    /// The build has ingested entries of a unique index, which a concurrent writer may have missed.
    UniqueEntries,
    /// The job verifies fully, or has unique entries to reconcile.
    Verifying,
    /// The job must validate new foreign keys.
    NewForeignKeys,
    /// The job restores a column whose default differs from row to row.
    RowDefaults,
    NewVectorIndexes,
    /// The job builds indexes (`true`), or builds none (`false`).
    NewIndexes(bool),
    /// The job numbers the rows of its first (0) or second (1) table.
    NewNumbers(usize),
    /// The job copies the rows to other keys or partitions.
    NewLayout,
    /// The job copies the rows and verifies fully.
    VerifyingNewLayout,
    ValidatingExchange,
    Postponing,
    /// The previous step enters the group itself if it is needed.
    Requested,
}

type StageGroup = (When, &'static [JobStage]);

const BEGIN: StageGroup = (When::Always, &[Begin]);
const DEFAULTS: StageGroup = (When::RowDefaults, &[FillDefaults]);
const TRAIN: StageGroup = (When::NewVectorIndexes, &[Train]);
const SCAN: StageGroup = (When::Always, &[Validate, Validating]);
const BUILD: StageGroup = (When::Always, &[DeleteOnly, WriteOnly, Backfill]);
const FILL: StageGroup = (When::Always, &[WriteOnly, Backfill]);
const BARRIER: StageGroup = (When::UniqueEntries, &[Barrier]);
const VERIFY: StageGroup = (When::Verifying, &[Reconcile, Verify]);
const FOREIGN_KEYS: StageGroup = (When::NewForeignKeys, &[ForeignKeys, Validate, Validating]);
const NUMBER_STAGES: &[JobStage] = &[Number, Numbering, AllocateNumbers, Number, Numbering, Numbered];
const COPY_STAGES: &[JobStage] = &[PrepareCopy, DeleteOnly, WriteOnly, Backfill];
const POSTPONE: StageGroup = (When::Postponing, &[Postponed]);
const POSTPONE_AND_VERIFY: StageGroup = (When::Postponing, &[Postponed, Reconcile, Verify]);
const PUBLISH: StageGroup = (When::Always, &[Publish]);
const DROP: StageGroup = (When::Requested, &[Dropping]);
const FINISH: StageGroup = (When::Always, &[Finish]);

/// One row of the table of stages.
struct StageList {
    work: ChangeWorkKind,
    groups: &'static [StageGroup],
    /// The last stage in which the table is still compatible with its definition from before the job.
    compatible_until: JobStage,
    /// The stage whose step makes the change visible. After that step, the job cannot roll back.
    irreversible: JobStage,
}

const REKEY: &[StageGroup] = &[
    BEGIN,
    (When::NewNumbers(0), NUMBER_STAGES),
    DEFAULTS,
    TRAIN,
    (When::NewIndexes(false), SCAN.1),
    (When::NewIndexes(true), BUILD.1),
    BARRIER,
    VERIFY,
    FOREIGN_KEYS,
    (When::NewLayout, COPY_STAGES),
    (When::VerifyingNewLayout, VERIFY.1),
    POSTPONE_AND_VERIFY,
    PUBLISH,
    DROP,
    FINISH,
];

const EXCHANGE_COPY: &[StageGroup] = &[
    BEGIN,
    (When::ValidatingExchange, SCAN.1),
    (When::NewNumbers(0), NUMBER_STAGES),
    (When::Always, COPY_STAGES),
    VERIFY,
    (When::Always, &[OtherTable]),
    (When::NewNumbers(1), NUMBER_STAGES),
    (When::Always, COPY_STAGES),
    VERIFY,
    (
        When::Postponing,
        &[Postponed, Reconcile, Verify, OtherTable, Reconcile, Verify],
    ),
    PUBLISH,
    FINISH,
];

impl JobPlan {
    fn stages(self) -> StageList {
        match self {
            JobPlan::Instant => StageList {
                work: ChangeWorkKind::Schema,
                groups: &[BEGIN, DROP, FINISH],
                compatible_until: Begin,
                irreversible: Begin,
            },
            JobPlan::Prepared => StageList {
                work: ChangeWorkKind::Schema,
                groups: &[BEGIN, DEFAULTS, PUBLISH, DROP, FINISH],
                compatible_until: Publish,
                irreversible: Publish,
            },
            JobPlan::Scan => StageList {
                work: ChangeWorkKind::Check,
                groups: &[BEGIN, DEFAULTS, SCAN, POSTPONE, PUBLISH, DROP, FINISH],
                compatible_until: Begin,
                irreversible: Publish,
            },
            JobPlan::Rewrite => StageList {
                work: ChangeWorkKind::Rewrite,
                groups: &[
                    BEGIN,
                    DEFAULTS,
                    SCAN,
                    VERIFY,
                    POSTPONE_AND_VERIFY,
                    PUBLISH,
                    DROP,
                    FINISH,
                ],
                compatible_until: Begin,
                irreversible: Publish,
            },
            JobPlan::IndexBuild => StageList {
                work: ChangeWorkKind::Build,
                groups: &[
                    BEGIN,
                    DEFAULTS,
                    TRAIN,
                    BUILD,
                    BARRIER,
                    VERIFY,
                    FOREIGN_KEYS,
                    POSTPONE_AND_VERIFY,
                    PUBLISH,
                    DROP,
                    FINISH,
                ],
                compatible_until: DeleteOnly,
                irreversible: Publish,
            },
            JobPlan::IndexedRewrite => StageList {
                work: ChangeWorkKind::Rewrite,
                ..JobPlan::IndexBuild.stages()
            },
            JobPlan::Copy => StageList {
                work: ChangeWorkKind::Rewrite,
                groups: &[BEGIN, BUILD, VERIFY, POSTPONE_AND_VERIFY, PUBLISH, FINISH],
                compatible_until: DeleteOnly,
                irreversible: Publish,
            },
            JobPlan::Rekey => StageList {
                work: ChangeWorkKind::Rewrite,
                groups: REKEY,
                compatible_until: Number,
                irreversible: Publish,
            },
            JobPlan::ExchangeCopy => StageList {
                work: ChangeWorkKind::Rewrite,
                groups: EXCHANGE_COPY,
                compatible_until: Validate,
                irreversible: Publish,
            },
            JobPlan::Script => StageList {
                work: ChangeWorkKind::Rewrite,
                groups: &[BEGIN, (When::Always, &[Statements]), FINISH],
                compatible_until: Begin,
                irreversible: Statements,
            },
            JobPlan::Registered => StageList {
                work: ChangeWorkKind::Schema,
                ..JobPlan::Script.stages()
            },
            JobPlan::Import => StageList {
                work: ChangeWorkKind::Rewrite,
                groups: &[BEGIN, FILL, VERIFY, PUBLISH, FINISH],
                compatible_until: Publish,
                irreversible: Publish,
            },
        }
    }

    pub fn work(self) -> ChangeWorkKind {
        self.stages().work
    }

    /// Returns the stages in order, each with the number of its group.
    fn sequence(self) -> impl Iterator<Item = (usize, JobStage)> {
        let groups = self.stages().groups.iter().enumerate();
        groups.flat_map(|(group, (_, stages))| stages.iter().map(move |stage| (group, *stage)))
    }

    /// Returns the position of `stage` after it has occurred `repetition` times. A stage that is not in the
    /// list, such as that of a rollback, comes after all others.
    fn position(self, stage: JobStage, repetition: usize) -> usize {
        let stage = if stage == Locked { Begin } else { stage };
        let occurrences = self
            .sequence()
            .enumerate()
            .filter(|(_, (_, listed))| *listed == stage);
        occurrences
            .take(repetition + 1)
            .last()
            .map_or(usize::MAX, |(at, _)| at)
    }
}

/// The way in which a job would roll back now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rollback {
    /// The job has changed nothing.
    Unnecessary,
    /// One step restores the old definition, and need not wait for any transaction.
    Immediate,
    /// The added objects are removed one schema state at a time.
    Stepwise,
    /// The job is past its irreversible step, or is already rolling back.
    Impossible,
}

/// A move to a stage that is not simply the next one in the job's row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StageJump {
    /// The job has asked for table locks, and repeats its first step under them.
    Lock,
    /// The change is published, and the job removes the objects that it dropped.
    Drop,
    RollBack,
    /// The job has no step left, and ends in this state.
    Finish(JobState),
}

impl Job {
    /// Moves to the stage of `jump`, and to the state that belongs to that stage.
    pub(crate) fn jump(&mut self, jump: StageJump) {
        (self.stage, self.state) = match jump {
            StageJump::Lock => (Locked, JobState::Running),
            StageJump::Drop => (Dropping, JobState::Running),
            StageJump::RollBack => (RollingBack, JobState::RollingBack),
            StageJump::Finish(state) => {
                debug_assert!(state.is_finished());
                (Finish, state)
            }
        };
    }

    /// Ends the first step of a job that follows `plan`.
    pub(crate) fn start_plan(&mut self, plan: JobPlan) {
        (self.plan, self.stage) = (plan, Begin);
        self.advance();
    }

    /// Moves to the next stage that the job needs.
    pub(crate) fn advance(&mut self) {
        let mut rest = self.plan.sequence().enumerate().skip(self.position());
        let Some((_, (current, _))) = rest.next() else {
            return;
        };
        if let Some((at, (_, stage))) =
            rest.find(|(_, (group, _))| *group == current || self.enters_group(*group))
        {
            self.move_to(at, stage);
        }
    }

    /// Restarts the current scan or build in a new round (attempt), whose first step takes a new snapshot.
    /// Entries that were already ingested are harmless, because their timestamps are older than the new
    /// snapshot and later writes supersede them.
    pub(crate) fn restart_build(&mut self) {
        let reached = self
            .plan
            .sequence()
            .enumerate()
            .take(self.position().saturating_add(1));
        let starts =
            reached.filter(|(_, (group, stage))| stage.takes_snapshot() && self.enters_group(*group));
        if let Some((at, (_, stage))) = starts.last() {
            self.move_to(at, stage);
        }
        self.next_round();
        self.row_count = 0;
    }

    /// Begins a new round, which has its own snapshot and tasks.
    pub(crate) fn next_round(&mut self) {
        self.snapshot = Timestamp::ZERO;
        self.reorg.round += 1;
    }

    pub(crate) fn rollback(&self) -> Rollback {
        let stages = self.plan.stages();
        match self.stage {
            Begin => Rollback::Unnecessary,
            _ if self.is_past(stages.irreversible) => Rollback::Impossible,
            _ if self.is_past(stages.compatible_until) => Rollback::Stepwise,
            _ => Rollback::Immediate,
        }
    }

    /// Returns whether the job will stop for `ADMIN COMPLETE DDL JOBS`, as far as its plan is known.
    pub(crate) fn will_be_postponed(&self) -> bool {
        let mut rest = self.plan.sequence().skip(self.position().saturating_add(1));
        self.postpones && (self.stage == Begin || rest.any(|(_, stage)| stage == Postponed))
    }

    fn is_past(&self, stage: JobStage) -> bool {
        self.position() > self.plan.position(stage, 0)
    }

    fn position(&self) -> usize {
        self.plan.position(self.stage, self.stage_repetition)
    }

    fn move_to(&mut self, position: usize, stage: JobStage) {
        let earlier = self.plan.sequence().take(position);
        self.stage_repetition = earlier.filter(|(_, listed)| *listed == stage).count();
        self.stage = stage;
    }

    fn enters_group(&self, group: usize) -> bool {
        self.meets_condition(self.plan.stages().groups[group].0)
    }

    fn meets_condition(&self, condition: When) -> bool {
        let mut subjobs = self.subjobs.iter();
        match condition {
            When::Always => true,
            When::UniqueEntries => self.reorg.ingested > 0 && subjobs.any(|subjob| {
                subjob.added_index().is_some()
                    && matches!(&subjob.action, AlterAction::AddIndex(spec) if spec.unique || spec.primary)
            }),
            When::Verifying => {
                self.reorg.verify == VerifyLevel::Full || self.meets_condition(When::UniqueEntries)
            }
            When::NewVectorIndexes => subjobs.any(|subjob| subjob.adds_vector_index()),
            When::RowDefaults => subjobs.any(|subjob| subjob.fills_newer_rows),
            When::NewForeignKeys => self.validates_foreign_keys() && self.builds_indexes(),
            When::NewIndexes(builds) => self.builds_indexes() == builds,
            When::NewNumbers(table) => self.row_copy.numbers[table],
            When::NewLayout => self.row_copy.copies,
            When::VerifyingNewLayout => self.row_copy.copies && self.reorg.verify == VerifyLevel::Full,
            When::ValidatingExchange => self.statement.validates_exchange(),
            When::Postponing => self.postpones,
            When::Requested => false,
        }
    }
}
