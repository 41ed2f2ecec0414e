//! Decides which voter should lead: [`placement`] moves leadership to the preferred voter, and
//! [`succession`] moves it away from an impaired leader. Both choose from one [`ranking`].

pub(crate) mod placement;
pub(crate) mod ranking;
pub(crate) mod succession;
