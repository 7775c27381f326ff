//! Stories that are told in place of random faults.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The clock of one node leaks into the results of its functions for a while.
    Diverge,
    /// The nodes get a newer program, one by one, and then functions get its profile.
    Upgrade,
    /// Five voters are cut apart in every shape that leaves a majority.
    Shapes,
    /// A replica moves away and comes back empty; another member has heard of neither.
    Comeback,
    /// A client loses its permissions while a node is cut off.
    Removal,
    /// Copied, removed and half-lost folders start again, and nodes change their addresses.
    Folders,
    /// A node is lost, and its replacement is lost in the middle of the change.
    Replace,
    /// A node is restored from an older copy of its directory.
    Rollback,
    /// All of five or seven nodes stop, and the data is recovered from some of their disks.
    Recovery,
    /// A principal with narrow permissions sends arbitrary requests, and is then removed.
    Hostile,
}

impl Scenario {
    /// Every scenario.
    pub const ALL: [Scenario; 10] = [
        Scenario::Diverge,
        Scenario::Upgrade,
        Scenario::Shapes,
        Scenario::Comeback,
        Scenario::Removal,
        Scenario::Folders,
        Scenario::Replace,
        Scenario::Rollback,
        Scenario::Recovery,
        Scenario::Hostile,
    ];
}
