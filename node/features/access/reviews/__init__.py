"""Reviews of access: who may do what, and somebody's word for each, to keep it or to take it away."""

STABLE_ID = "access_reviews"
