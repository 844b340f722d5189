"""`gossamer doctor`: collects samples and further evidence once, and prints the findings."""
