"""Types that describe data in the API and between nodes, and the feature levels of those formats."""
