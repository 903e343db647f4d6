"""Tools that analyse a cluster without a running lab: log analysis and availability studies."""
