"""Operations on a running lab, including fault injection. The CLI and the API both call these functions."""
