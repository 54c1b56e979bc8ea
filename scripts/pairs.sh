# For scripts that time two things in turns. They have the functions `one` and `other`, each of which prints a figure.
shopt -s inherit_errexit

# pairs COUNT ARGUMENT…: each pair with other / one, and then the geometric mean of these. One pair before them is not counted.
pairs() {
    local pair a b
    for pair in $(seq 0 "$1"); do
        if ((pair % 2)); then
            a=$(one "${@:2}")
            b=$(other "${@:2}")
        else
            b=$(other "${@:2}")
            a=$(one "${@:2}")
        fi
        ((pair == 0)) || echo "$a $b"
    done | awk '
        { x = log($2 / $1); a += log($1); sum += x; squares += x * x; printf "%9.2f %9.2f  %.3f\n", $1, $2, $2 / $1 }
        END {
            if (NR < 2) exit
            mean = sum / NR; error = 2 * sqrt((squares / NR - mean * mean) / (NR - 1))
            printf "%9.2f %9.2f  %.3f in the mean; within two standard errors %.3f to %.3f\n", exp(a / NR), exp(a / NR + mean),
                exp(mean), exp(mean - error), exp(mean + error)
        }'
}
